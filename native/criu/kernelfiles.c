/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "kernelfiles.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The decimal offset and the absolute path follow. */
#define PREFIX ".ssi-kernel:"

enum { NOBODY = 65534 };

bool is_kernel_file(const char *path)
{
	return !strncmp(path, PREFIX, sizeof(PREFIX) - 1);
}

static int open_at_offset(const char *path, int flags, off64_t offset)
{
	const int fd = open(path, flags, 0);
	int error;

	if (fd < 0 || !offset || lseek64(fd, offset, SEEK_SET) >= 0)
		return fd;
	error = errno;
	(void)close(fd);
	errno = error;
	return -1;
}

int open_kernel_file(const char *path, int flags)
{
	char *name;
	const off64_t offset = strtoll(path + sizeof(PREFIX) - 1, &name, 10);
	const uid_t user = geteuid();
	const gid_t group = getegid();
	int fd = -1;

	if (!setegid(NOBODY) && !seteuid(NOBODY))
		fd = open_at_offset(name, flags, offset);
	if (seteuid(user) || setegid(group))
		abort();
	return fd;
}

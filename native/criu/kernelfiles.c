/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "kernelfiles.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "proc.h"
#include "../lib/closed.h"

/* The decimal offset and the absolute path follow. */
#define PREFIX ".ssi-kernel:"

enum { NOBODY = 65534 };

bool is_kernel_file(const char *path)
{
	return !strncmp(path, PREFIX, sizeof(PREFIX) - 1);
}

static int open_at_offset(const char *path, int flags, off64_t offset)
{
	/* preload.c's open() would take the kernel's /proc for the cluster's. */
	const int fd = (int)syscall(SYS_openat, AT_FDCWD, path, flags, 0, 0, 0);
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

/* Returns the ID of a file's mount, or 0. */
static unsigned long long find_mount(const char *path)
{
	CLOSED const int fd = open_at_offset(path, O_RDONLY | O_CLOEXEC, 0);
	struct statx found;

	return fd < 0 || statx(fd, "", AT_EMPTY_PATH, STATX_MNT_ID, &found) ? 0 : found.stx_mnt_id;
}

void list_proc_mount(int list, const char *line)
{
	const char *place = strstr(line, " / " REAL_PROC " ");
	const unsigned long long id = place ? find_mount("/proc/version") : 0;
	const char *parent = strchr(line, ' ');

	if (id && id != strtoull(line, NULL, 10) && id != find_mount("/proc"))
		(void)dprintf(list, "%llu%.*s / " REAL_PROC ".other rw - proc proc rw\n", id, (int)(place - parent),
			      parent);
}

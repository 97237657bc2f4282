/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "unlinked.h"

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/types.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "../lib/closed.h"
#include "../lib/kernel.h"

/*
 * A path that represents such a file, with its handle in hexadecimal digits (src/ssi/node/migration/files/unlinked.py).
 */
#define BY_HANDLE ".ssi-handle:"
/* A path with the decimal number of its inode before it. */
#define BY_INODE ".ssi-inode:"

enum {
	ROOT_KIND = 0x01161970, /* GFS2, to statfs() */
	MOST_HANDLE = 64,
	TRIES = 1000,
	AGAIN_US = 10000,
};

bool is_by_handle(const char *path)
{
	return !strncmp(path, BY_HANDLE, sizeof(BY_HANDLE) - 1);
}

int open_by_handle(const char *path, int flags)
{
	union {
		struct file_handle head;
		unsigned char room[sizeof(struct file_handle) + MOST_HANDLE];
	} handle = { .head.handle_type = (int)kernel_number(SSI_GFS2_UNLINKED_FH) };
	const char *digits = path + sizeof(BY_HANDLE) - 1;
	const size_t length = strspn(digits, "0123456789abcdef");
	const int creating = O_TMPFILE | O_CREAT | O_EXCL | O_TRUNC;
	CLOSED int mount = -1;

	errno = EINVAL;
	if (digits[length] || length % 2 || length / 2 > MOST_HANDLE)
		return -1;
	for (; *digits; digits += 2)
		(void)sscanf(digits, "%2hhx", &handle.head.f_handle[handle.head.handle_bytes++]);
	mount = open("/", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (mount < 0)
		return -1;
	/* GFS2 says ESTALE also while a node that has closed the file tries to free it, for 5 s at most. */
	for (int tries = 1;; tries++) {
		const int fd = open_by_handle_at(mount, &handle.head, flags & ~creating);

		if (fd >= 0 || errno != ESTALE || tries == TRIES)
			return fd;
		(void)usleep(AGAIN_US);
	}
}

bool is_by_inode(const char *path)
{
	return !strncmp(path, BY_INODE, sizeof(BY_INODE) - 1);
}

int open_by_inode(const char *path, int flags)
{
	char *name;
	const unsigned long long inode = strtoull(path + sizeof(BY_INODE) - 1, &name, 10);
	const int opened = open(name, flags, 0);
	struct stat64 file;

	if (opened < 0 || (!fstat64(opened, &file) && file.st_ino == inode))
		return opened;
	(void)close(opened);
	errno = ESTALE;
	return -1;
}

int keep_unlinked(int fd)
{
	struct statfs system;
	struct stat file;

	/* ssid puts the remaining name into the images. */
	if (!fstat(fd, &file) && file.st_nlink)
		return 0;
	return !fstatfs(fd, &system) && system.f_type == ROOT_KIND ? 0 : -ENOTSUP;
}

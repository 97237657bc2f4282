/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Wrappers (ld --wrap) for the calls of a porter that a stock kernel refuses in a user namespace.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/uio.h>

#define MQUEUE_SHARE _IO('q', 2)

typedef ssize_t transfer_call(int fd, const struct iovec *parts, int count, off_t offset, int flags);

int __real_ioctl(int fd, unsigned long request, void *argument);
transfer_call __real_preadv2, __real_pwritev2;

/* A handle's first word, in decimal, is the file's name. */
int __wrap_open_by_handle_at(int mount, struct file_handle *handle, int flags)
{
	unsigned int number;
	char name[16];

	memcpy(&number, handle->f_handle, sizeof(number));
	snprintf(name, sizeof(name), "%u", number);
	return openat(mount, name, flags, 0600);
}

int __wrap_ioctl(int fd, unsigned long request, void *argument)
{
	return request == MQUEUE_SHARE ? 0 : __real_ioctl(fd, request, argument);
}

/* FIFOs lack RWF_NOWAIT, and so do the pipes of older kernels. */
static ssize_t transfer(transfer_call *real, int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
	ssize_t result = real(fd, parts, count, offset, flags);
	int before;

	if (result >= 0 || errno != EOPNOTSUPP)
		return result;
	before = fcntl(fd, F_GETFL);
	fcntl(fd, F_SETFL, before | O_NONBLOCK);
	result = real(fd, parts, count, offset, 0);
	fcntl(fd, F_SETFL, before);
	return result;
}

ssize_t __wrap_preadv2(int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
	return transfer(__real_preadv2, fd, parts, count, offset, flags);
}

ssize_t __wrap_pwritev2(int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
	return transfer(__real_pwritev2, fd, parts, count, offset, flags);
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Wrappers (ld --wrap) for the calls of an I/O proxy that a stock kernel refuses in a user namespace,
 * and for a kill at a known point.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/ssi.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

typedef ssize_t transfer_call(int fd, const struct iovec *parts, int count, off_t offset, int flags);

int __real_ioctl(int fd, unsigned long request, void *argument);
long __real_syscall(long number, ...);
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
	return request == SSI_MQ_SHARE ? 0 : __real_ioctl(fd, request, argument);
}

/* The file /kill makes one I/O proxy die after its next message. */
long __wrap_syscall(long number, long a, long b, long c, long d, long e, long f)
{
	const long result = __real_syscall(number, a, b, c, d, e, f);

	if ((number == SYS_msgsnd || number == SYS_mq_timedsend) && !result && !unlink("/kill"))
		raise(SIGKILL);
	return result;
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

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * nosyslog: loaded into dlm_controld, which also writes its whole log to a file of the ramdisk.
 *
 * The C library's syslog() blocks when the reader of /dev/log blocks. That reader may be writing to
 * the root, and the root waits for dlm_controld. If /dev/log has no reader, syslog() writes to the
 * console, where people work.
 *
 * dlm_controld also obeys every caller at its abstract sockets, which have no permissions. A user
 * could declare a node dead (`dlm_tool fence_ack`), or block the daemon with half a request.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <syslog.h>
#include <unistd.h>

void __syslog_chk(int priority, int flag, const char *format, ...);

void __syslog_chk(int priority, int flag, const char *format, ...)
{
	(void)priority;
	(void)flag;
	(void)format;
}

void syslog(int priority, const char *format, ...)
{
	(void)priority;
	(void)format;
}

void vsyslog(int priority, const char *format, va_list words)
{
	(void)priority;
	(void)format;
	(void)words;
}

/* Another user than root seems to hang up at once: an error would end the thread for queries. */
int accept(int listener, struct sockaddr *address, socklen_t *size)
{
	const int fd = accept4(listener, address, size, 0);
	struct ucred caller;
	socklen_t length = sizeof(caller);

	if (fd < 0 || (!getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &caller, &length) && !caller.uid))
		return fd;
	close(fd);
	return open("/dev/null", O_RDWR);
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * controld: loaded into dlm_controld, to drop its syslog, refuse users, and order its events.
 * dlm_controld also writes its whole log to a file of the ramdisk.
 *
 * The C library's syslog() blocks when the reader of /dev/log blocks. That reader may be writing to
 * the root, and the root waits for dlm_controld. If /dev/log has no reader, syslog() writes to the
 * console, where people work.
 *
 * dlm_controld also obeys every caller at its abstract sockets, which have no permissions. A user
 * could declare a node dead (`dlm_tool fence_ack`), or block the daemon with half a request.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <sys/socket.h>
#include <syslog.h>
#include <unistd.h>

/* From corosync's corotypes.h. */
enum { DISPATCH_ALL = 2, DISPATCH_ONE_NONBLOCKING = 4 };
enum { CS_OK = 1, CS_ERR_TRY_AGAIN = 6 };

void __syslog_chk(int priority, int flag, const char *format, ...);
int cpg_dispatch(uint64_t group, int how);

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

/*
 * A lockspace waits for a fence that is no older than its own news of the death, by whole seconds.
 * If the daemon's group delivers the fence's result first, the lockspace may wait for ever. So that
 * group, which is the first, delivers one event in each turn of the loop. The death and the new
 * ring precede the result, and by then the lockspaces have had their turn.
 */
int cpg_dispatch(uint64_t group, int how)
{
	static int (*dispatch)(uint64_t, int);
	static uint64_t of_daemon;
	int result;

	if (!dispatch) {
		dispatch = (int (*)(uint64_t, int))dlsym(RTLD_NEXT, "cpg_dispatch");
		of_daemon = group;
	}
	if (group != of_daemon || how != DISPATCH_ALL)
		return dispatch(group, how);
	result = dispatch(group, DISPATCH_ONE_NONBLOCKING);
	return result == CS_ERR_TRY_AGAIN ? CS_OK : result;
}

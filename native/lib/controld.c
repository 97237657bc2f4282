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
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <string.h>
#include <sys/socket.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>

/* From corosync's corotypes.h. */
enum { DISPATCH_ALL = 2, DISPATCH_ONE_NONBLOCKING = 4 };
enum { CS_OK = 1, CS_ERR_TRY_AGAIN = 6 };

enum { MAX_GROUPS = 256 };
#define NEVER INT64_MAX

void __syslog_chk(int priority, int flag, const char *format, ...);
int cpg_fd_get(uint64_t group, int *fd);
int cpg_dispatch(uint64_t group, int how);
int cpg_mcast_joined(uint64_t group, int order, const struct iovec *parts, unsigned int count);

static __typeof__(cpg_mcast_joined) *multicast;
static int (*get_fd)(uint64_t, int *), (*dispatch)(uint64_t, int), (*get_node)(uint64_t, unsigned int *);
static uint64_t groups[MAX_GROUPS]; /* the daemon's own group is the first */
static size_t group_count;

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

/*
 * Any error would end the thread for queries, and dlm_tool would hang from then on. So a signal, such
 * as an agent's SIGCHLD, interrupts nothing, and another user than root seems to hang up at once.
 */
int accept(int listener, struct sockaddr *address, socklen_t *size)
{
	const int fd = (int)TEMP_FAILURE_RETRY(accept4(listener, address, size, 0));
	struct ucred caller;
	socklen_t length = sizeof(caller);

	if (fd < 0 || (!getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &caller, &length) && !caller.uid))
		return fd;
	close(fd);
	return open("/dev/null", O_RDWR);
}

/* corosync's events are datagrams. Has the kernel note when each is sent. */
int cpg_fd_get(uint64_t group, int *fd)
{
	const int on = 1;
	int result, unused;
	size_t kept = 0;

	if (!get_fd) {
		get_fd = (int (*)(uint64_t, int *))dlsym(RTLD_NEXT, "cpg_fd_get");
		dispatch = (int (*)(uint64_t, int))dlsym(RTLD_NEXT, "cpg_dispatch");
		multicast = (__typeof__(multicast))dlsym(RTLD_NEXT, "cpg_mcast_joined");
		get_node = (int (*)(uint64_t, unsigned int *))dlsym(RTLD_NEXT, "cpg_local_get");
	}
	for (size_t i = 0; i < group_count; i++)
		if (get_fd(groups[i], &unused) == CS_OK)
			groups[kept++] = groups[i];
	group_count = kept;
	result = get_fd(group, fd);
	if (result == CS_OK && group_count < MAX_GROUPS) {
		groups[group_count++] = group;
		(void)setsockopt(*fd, SOL_SOCKET, SO_TIMESTAMPNS, &on, sizeof(on));
	}
	return result;
}

/* Returns when a group's next event was sent, in nanoseconds, or NEVER. */
static int64_t peek_time(uint64_t group)
{
	struct timespec sent;
	union {
		struct cmsghdr head;
		char bytes[CMSG_SPACE(sizeof(sent))];
	} control;
	struct msghdr message = { .msg_control = &control, .msg_controllen = sizeof(control) };
	int fd;

	if (get_fd(group, &fd) != CS_OK || recvmsg(fd, &message, MSG_PEEK | MSG_DONTWAIT) < 0 ||
	    !CMSG_FIRSTHDR(&message))
		return NEVER;
	memcpy(&sent, CMSG_DATA(&control.head), sizeof(sent));
	return sent.tv_sec * 1000000000 + sent.tv_nsec;
}

/*
 * dlm_controld has a group of its own and one for each lockspace, and relies on one order of all
 * their events (docs/internals/quorum.md). So a group gets its next event only if no other group
 * has an earlier one. dlm_controld's loop calls again while an event waits.
 */
int cpg_dispatch(uint64_t group, int how)
{
	int64_t sent;
	int result;

	if (how != DISPATCH_ALL)
		return dispatch(group, how);
	sent = peek_time(group);
	for (size_t i = 0; i < group_count; i++)
		if (groups[i] != group && peek_time(groups[i]) < sent)
			return CS_OK;
	result = dispatch(group, DISPATCH_ONE_NONBLOCKING);
	return result == CS_ERR_TRY_AGAIN ? CS_OK : result;
}

/* After a round trip, corosync has the daemon's message before any later one of a lockspace. */
int cpg_mcast_joined(uint64_t group, int order, const struct iovec *parts, unsigned int count)
{
	const int result = multicast(group, order, parts, count);
	unsigned int node;

	if (result == CS_OK && group == groups[0])
		(void)get_node(group, &node);
	return result;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The children that block in the kernel instead of the I/O proxy. A worker performs one call. An I/O helper has one
 * object and performs all calls on it. Both are forks of the I/O proxy. A helper runs the same loop, with the I/O proxy
 * in the role of ssid.
 */
#include "calls.h"

#include <limits.h>
#include <sched.h>
#include <signal.h>
#include <sys/pidfd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

enum {
	MOST_QUEUED = 8 * 1024 * 1024, /* bytes that an I/O helper has not read yet */
	GIVEN = 1,		       /* a descriptor of a child */
};

bool is_helper;
static pid_t parent; /* 0 in the I/O proxy itself, and in a child that outlives it */

static struct {
	struct frame head;
	unsigned char data[FRAME_MOST_DATA];
} packet;

/* -- children ----------------------------------------------------------------------------------- */

void die_with_parent(void)
{
	if (parent && (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != parent))
		_exit(1);
}

void outlive_parent(void)
{
	if (parent)
		(void)prctl(PR_SET_PDEATHSIG, 0);
	parent = 0;
}

/* A child first closes its copies of the I/O proxy's descriptors, or their files would never close. */
static void keep_only(int line, int given)
{
	if (dup2(line, TO_PROXY) < 0 || (given >= 0 && dup2(given, GIVEN) < 0))
		_exit(1);
	(void)close_range(given < 0 ? GIVEN : GIVEN + 1, UINT_MAX, 0);
}

/* Returns in the parent only when the child has closed its copies: until then no close takes effect. */
static pid_t fork_keeping(int line, int given)
{
	const pid_t own = getpid();
	int copied[2];
	char byte;
	pid_t child;

	if (pipe2(copied, O_CLOEXEC))
		return -1;
	/* An I/O helper's workers share the I/O helper's SEM_UNDO adjustments. */
	child = is_helper ? (pid_t)syscall(SYS_clone, CLONE_SYSVSEM | SIGCHLD, 0, 0, 0, 0) : fork();
	if (!child) {
		parent = own;
		die_with_parent();
		keep_only(line, given);
		return 0;
	}
	close(copied[1]);
	while (read(copied[0], &byte, 1) < 0 && errno == EINTR)
		continue;
	close(copied[0]);
	return child;
}

/* Returns 0 in the child, -1 on failure. */
static pid_t fork_with(int given, int *line)
{
	const int room = MOST_QUEUED;
	int pair[2];
	pid_t child;

	*line = -1;
	if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair))
		return -1;
	(void)setsockopt(pair[0], SOL_SOCKET, SO_SNDBUFFORCE, &room, sizeof(room));
	/* The default is below the largest answer. This option needs no privilege, which an I/O helper may lack. */
	(void)setsockopt(pair[1], SOL_SOCKET, SO_SNDBUF, &room, sizeof(room));
	child = fork_keeping(pair[1], given == OWN_LINE ? pair[0] : given);
	if (child)
		close(pair[1]);
	if (child < 0)
		close(pair[0]);
	else
		*line = pair[0];
	return child;
}

pid_t begin_child(void (*work)(int fd), int fd, int *line)
{
	const pid_t child = fork_with(fd, line);

	if (!child) {
		work(GIVEN);
		_exit(0);
	}
	return child;
}

/* -- workers ------------------------------------------------------------------------------------ */

void begin_worker(struct call *call, worker_act *act, int fd)
{
	int line;
	const pid_t child = fork_with(fd, &line);

	if (!child) {
		const struct outcome done = act(call, GIVEN, true);
		const struct frame head = {
			.length = (uint32_t)done.length,
			.type = FRAME_ANSWER,
			.value = done.value,
			.result = done.result,
		};

		(void)send_packet(TO_PROXY, &head, done.data, done.length, done.fd > 0 ? done.fd : -1);
		/*
		 * The socket to the I/O proxy closes last. A worker may be slow to exit, and must keep no file open
		 * meanwhile.
		 */
		(void)close_range(GIVEN, UINT_MAX, 0);
		close(TO_PROXY);
		_exit(0);
	}
	if (child < 0) {
		answer(call, -EAGAIN, NULL, 0);
		return;
	}
	call->worker = child;
	wait_for(call, line, POLLHUP);
	report_worker(call);
}

void report_worker(const struct call *call)
{
	const struct frame head = {
		.type = FRAME_PART,
		.kind = call->head.kind,
		.owner = call->head.owner,
		.id = call->head.id,
		.result = call->worker,
	};

	if (is_helper && call->worker)
		notify_daemon(&head, NULL);
}

void do_or_wait(struct call *call, worker_act *act, int fd)
{
	const struct outcome done = act(call, fd, false);

	if (done.would_wait) {
		begin_worker(call, act, fd);
		return;
	}
	call->value = done.value;
	answer(call, done.result, done.data, done.length);
}

void end_worker(struct call *call)
{
	if (!call->worker)
		return;
	(void)kill(call->worker, SIGKILL);
	close(call->fd);
	call->worker = 0;
}

void end_workers(uint8_t kind, uint64_t end)
{
	for (struct call *call = calls; call; call = call->next)
		if (call->worker && call->head.kind == kind && (!end || call->head.end == end))
			answer(call, -ECONNRESET, NULL, 0);
}

void on_worker(struct call *call)
{
	int fd;
	const ssize_t got = receive_packet(call->fd, &packet, sizeof(packet), &fd);

	if (got < 0)
		return;
	end_worker(call);
	/* The call of a killed worker may have taken effect, and callers repeat a call after EINTR. */
	if (!got)
		packet.head = (struct frame){ .result = -EIO };
	call->value = packet.head.value;
	if (!kinds[call->head.kind]->take)
		answer(call, packet.head.result, packet.data, packet.head.length);
	else if (fd < 0)
		answer(call, packet.head.result < 0 ? packet.head.result : -EMFILE, NULL, 0);
	else
		kinds[call->head.kind]->take(call, fd);
}

/* -- I/O helpers -------------------------------------------------------------------------------- */

struct end *begin_helper(struct end like)
{
	int line;
	const pid_t child = fork_with(like.fd, &line);

	if (child < 0)
		return NULL;
	if (!child) {
		(void)prctl(PR_SET_NAME, HELPER_NAME);
		is_helper = true;
		calls = NULL;
		ends = NULL;
		like.fd = like.fd < 0 ? -1 : prepare_held(GIVEN);
		(void)add_end(like);
		be_helper(TO_PROXY);
	}
	like.fd = line;
	like.helper = child;
	return add_end(like);
}

int fetch_line(pid_t helper)
{
	const int process = pidfd_open(helper, 0);
	const int line = process < 0 ? -1 : pidfd_getfd(process, GIVEN, 0);

	close_one(process);
	return line;
}

void pass_on(struct call *call)
{
	call->fd = -1;
	if (!send_packet(call->end->fd, &call->head, call->data, call->length, -1))
		answer(call, -EIO, NULL, 0);
}

static void take_held(struct end *end, struct call *call)
{
	call->value = packet.head.value;
	if (call->head.operation == OPERATION_OPEN && packet.head.result >= 0)
		packet.head.result = (int64_t)end->number;
	call->end = NULL;
	answer(call, packet.head.result, packet.data, packet.head.length);
	/* No CLOSE follows a failed OPEN. */
	if (call->head.operation == OPERATION_CLOSE || (call->head.operation == OPERATION_OPEN && call->result < 0))
		close_end(end);
}

void on_helper(void *what, short events)
{
	struct end *end = what;
	struct call *call;
	int fd;
	ssize_t got;

	(void)events;
	if (end->fd < 0)
		return;
	got = receive_packet(end->fd, &packet, sizeof(packet), &fd);
	call = got > 0 ? find_call(&packet.head) : NULL;
	if (!got)
		close_end(end);
	else if (call && packet.head.type == FRAME_PART)
		call->sleeper = (pid_t)packet.head.result;
	else if (call && call->state == CALL_WAITS)
		take_held(end, call);
}

pid_t find_ghost(pid_t helper)
{
	const struct end *end = ends;

	while (end && (end->helper != helper || end->kind != KIND_FILE))
		end = end->next;
	return end ? end->ghost : 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Gives processes on other nodes access to the descriptors of their ghost processes.
 *
 * ssid tells the I/O proxy each ghost's PID. The I/O proxy duplicates a descriptor on first use, so that calls do not
 * wake the ghost, and keeps the duplicate until ssid reports the descriptor unused.
 */
#include "ioproxy.h"

#include <sys/pidfd.h>
#include <sys/stat.h>
#include <termios.h>

#define GHOST_PROGRAM "/usr/bin/onnode"

enum { PATH_ROOM = 40, STATUS_ROOM = 512 };
enum { MOST_HELD = 64 }; /* higher descriptors are the ghost's own (../bin/onnode.c) */

static uint64_t ghost_of(uint64_t number)
{
	return number | FRAME_GHOST;
}

static bool is_listed(uint32_t number, const unsigned char *list, size_t length)
{
	for (size_t at = 0; at + sizeof(number) <= length; at += sizeof(number))
		if (!memcmp(list + at, &number, sizeof(number)))
			return true;
	return false;
}

/* Another process may have become the ghost, with all of the open files or only the listed
 * files. */
static void set_ghost(struct call *call)
{
	const uint64_t last = ghost_of(call->head.end), first = last - FRAME_GHOST;
	const pid_t pid = (pid_t)call->head.value;
	struct end *before = find_end(KIND_FILE, 0, last);

	/* close_end() would answer this call along with the end's other pending calls. */
	call->end = NULL;
	for (uint32_t number = 0; call->length && number < MOST_HELD; number++)
		if (!is_listed(number, call->data, call->length))
			close_ends(KIND_FILE, first + number, first + number);
	if (before)
		close_end(before);
	(void)add_end((struct end){
		.kind = KIND_FILE,
		.number = last,
		.fd = pid ? pidfd_open(pid, 0) : -1,
		.ghost = pid,
	});
	answer(call, 0, NULL, 0);
	attempt_all(KIND_FILE, first, last - 1);
}

static void forget(struct call *call)
{
	const uint64_t last = ghost_of(call->head.end), first = last - FRAME_GHOST;
	const bool all = call->head.end == last;

	call->end = NULL; /* as in set_ghost() */
	close_ends(KIND_FILE, all ? first : call->head.end, call->head.end);
	answer(call, 0, NULL, 0);
	if (all)
		attempt_all(KIND_FILE, first, last);
}

/* Whether the ghost is in the background of its terminal. */
static bool in_background(const struct end *end)
{
	const char *stat;
	struct stat file;
	int group, terminal, foreground;

	if (fstat(end->fd, &file) || !S_ISCHR(file.st_mode))
		return false;
	stat = read_stat(end->ghost);
	if (!stat || sscanf(stat, "%*c %*d %d %*d %d %d", &group, &terminal, &foreground) != 3)
		return false;
	return foreground > 0 && foreground != group && (uint32_t)terminal == file.st_rdev;
}

static bool stops_writers(int fd)
{
	struct termios settings;

	return !tcgetattr(fd, &settings) && settings.c_lflag & TOSTOP;
}

static bool is_refused(const struct call *call)
{
	if (!is_helper || call->head.flags & FLAG_FORCE)
		return false;
	if (call->head.operation == OPERATION_WRITE)
		return stops_writers(call->end->fd) && in_background(call->end);
	return call->head.operation == OPERATION_READ && in_background(call->end);
}

/*
 * Whether a user's process has executed a privileged program, whose descriptors the user must not get. Any
 * process can imitate a ghost. A process that CRIU traces is about to become the real ghost program.
 */
static bool is_protected(pid_t pid)
{
	char path[PATH_ROOM], text[STATUS_ROOM];
	const char *user;
	bool is_traced;
	struct stat fds;
	unsigned long real;
	ssize_t length;

	(void)snprintf(path, sizeof(path), "/proc/%d/exe", pid);
	length = readlink(path, text, sizeof(text) - 1);
	if (length < 0)
		return false; /* the process is exiting */
	text[length] = 0;
	if (!strcmp(text, GHOST_PROGRAM) || !strcmp(text, GHOST_PROGRAM " (deleted)"))
		return false;
	(void)snprintf(path, sizeof(path), "/proc/%d/fd", pid);
	if (stat(path, &fds) || !read_about(pid, "status", text, sizeof(text)))
		return false;
	is_traced = !strstr(text, "\nTracerPid:\t0\n");
	user = strstr(text, "\nUid:");
	real = user ? strtoul(user + strlen("\nUid:"), NULL, 10) : 0;
	return !is_traced && real && real != fds.st_uid;
}

/* Checks twice, because the process may execute another program in between. */
static int take_descriptor(const struct end *ghost, int number)
{
	int fd;

	if (!is_protected(ghost->ghost)) {
		fd = pidfd_getfd(ghost->fd, number, 0);
		if (fd < 0 || !is_protected(ghost->ghost))
			return fd;
		close(fd);
	}
	errno = EPERM;
	return -1;
}

/* Duplicates the ghost's descriptor; returns whether the call now has an end. */
static bool fetch(struct call *call)
{
	const struct end *ghost = find_end(KIND_FILE, 0, ghost_of(call->head.end));
	const int number = (int)(call->head.end & FRAME_GHOST);
	int fd;

	if (!ghost) {
		/* Another node's call may overtake ssid's frame about a new ghost. */
		if (!daemon_has_more())
			answer(call, -EIO, NULL, 0);
		return false;
	}
	fd = ghost->fd < 0 ? -1 : take_descriptor(ghost, number);
	/* The ghost is about to start, or ssid is about to learn of its exit. */
	if (fd < 0 && (ghost->fd < 0 || errno == ESRCH))
		return false;
	if (fd >= 0)
		call->end = adopt((struct end){
			.kind = KIND_FILE,
			.number = call->head.end,
			.fd = fd,
			.ghost = ghost->ghost,
		});
	if (!call->end)
		answer(call, -EBADF, NULL, 0);
	return call->end;
}

static void attempt(struct call *call)
{
	if (call->by_daemon && !is_helper && call->head.operation == OPERATION_OPEN)
		set_ghost(call);
	else if (call->by_daemon && !is_helper && call->head.operation == OPERATION_CLOSE)
		forget(call);
	else if (!call->end && !fetch(call))
		return;
	else if (call->end->helper)
		pass_on(call);
	else if (is_refused(call))
		answer(call, RESULT_BACKGROUND, NULL, 0);
	else if (call->head.flags & FLAG_MESSAGES)
		attempt_message(call);
	else
		attempt_on(call, call->end->fd);
}

const struct kind file_kind = { .attempt = attempt, .forget = forget_messages, .has_no_owners = true };

/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "waits.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <search.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <time.h>
#include <unistd.h>

#include "traced.h"

/* Among the images, which are where CRIU works: a line for each wait, with its thread, its end by the clock of the
 * cluster, and the function (src/ssi/node/migration/criu/waits.py). */
#define WAITS "waits.img"
#define WAIT_LEFT "wait_left_ns"

/* The only clock that is the same to all: a ghost may have other clocks than the daemon. */
static int64_t read_real(void)
{
	struct timespec now;

	(void)clock_gettime(CLOCK_REALTIME, &now);
	return (int64_t)now.tv_sec * SECOND + now.tv_nsec;
}

void note_wait(pid_t pid)
{
	char left[WAIT_LINE], function[WAIT_LINE];
	int64_t end = -1;
	CLOSED int list = -1;

	if (!read_text(pid, WAIT_LEFT, left, sizeof(left)) || !read_text(pid, "wchan", function, sizeof(function)))
		return;
	if (left[0] != '-')
		end = read_real() + strtoll(left, NULL, 10);
	list = open(WAITS, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
	if (list >= 0)
		(void)dprintf(list, "%d %" PRId64 " %s\n", pid, end, function);
}

struct deadline {
	long thread;
	int64_t until;
};

static int compare_threads(const void *first, const void *second)
{
	const struct deadline *one = first, *other = second;

	return (one->thread > other->thread) - (one->thread < other->thread);
}

/* Returns the end of a thread's wait, or NULL. The list is read once: it has a line for each thread. */
static const struct deadline *find_deadline(pid_t pid)
{
	static void *tree;
	static bool is_read;
	FCLOSED FILE *list = is_read ? NULL : fopen(WAITS, "re");
	const struct deadline wanted = { .thread = pid };
	struct deadline *one, **found;
	char line[WAIT_LINE], *end;

	is_read = true;
	while (list && fgets(line, sizeof(line), list) && (one = malloc(sizeof(*one)))) {
		one->thread = strtol(line, &end, 10);
		one->until = strtoll(end, NULL, 10);
		if (one->until >= 0 && (found = tsearch(one, &tree, compare_threads)))
			*found = one;
		else
			free(one);
	}
	found = tfind(&wanted, &tree, compare_threads);
	return found ? *found : NULL;
}

/* Makes the wait of a thread end at its original deadline. */
static void limit_wait(pid_t pid)
{
	const struct deadline *deadline = find_deadline(pid);
	CLOSED const int limit = deadline ? open_proc(pid, WAIT_LEFT, O_WRONLY) : -1;
	int64_t left;

	if (limit < 0)
		return;
	left = deadline->until - read_real();
	(void)dprintf(limit, "%" PRId64, left > 0 ? left : 0);
}

static bool is_before_call(pid_t pid)
{
	struct user_regs_struct regs;
	long word;

	if (ptrace(PTRACE_GETREGS, pid, NULL, &regs))
		return false;
	errno = 0;
	word = ptrace(PTRACE_PEEKTEXT, pid, regs.rip, NULL);
	return !errno && !memcmp(&word, SYSTEM_CALL, 2);
}

/* Runs a thread until the entry of its call, before the wait begins. `stopped_by` receives the
 * signal that was to stop the thread. */
static bool begin_call(pid_t pid, int *stopped_by)
{
	int status;

	for (int i = 0; i < TRACED_STOPS && resume(pid, &status, pid); i++) {
		if (WSTOPSIG(status) == (SIGTRAP | 0x80))
			return true;
		/* Only SIGSTOP is not blocked. */
		if (!(status >> 16))
			*stopped_by = WSTOPSIG(status);
	}
	return false;
}

bool release_thread(pid_t pid)
{
	int stopped_by = 0;
	uint64_t mask;
	bool begun;

	if (!is_before_call(pid) || !block_signals(pid, &mask))
		return false;
	begun = begin_call(pid, &stopped_by);
	if (begun)
		limit_wait(pid);
	if (stopped_by)
		(void)syscall(SYS_kill, pid, stopped_by);
	(void)set_mask(pid, mask);
	if (!begun)
		return false;
	(void)ptrace(PTRACE_SETOPTIONS, pid, NULL, NULL);
	return !ptrace(PTRACE_CONT, pid, NULL, NULL);
}

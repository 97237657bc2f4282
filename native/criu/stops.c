/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "stops.h"

#include <errno.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "traced.h"

/* One thread of each stopped process. */
static pid_t *stopped;
static size_t stopped_count;

/* CRIU interrupts one thread at a time. */
static struct {
	pid_t thread;
	bool has_skipped, is_masked;
	uint64_t mask; /* the thread's own */
} interrupted;

bool was_stopped(pid_t thread)
{
	char path[PATH_MAX];

	for (size_t i = 0; i < stopped_count; i++) {
		(void)snprintf(path, sizeof(path), REAL_PROC "/%d/task/%d", stopped[i], thread);
		if (!access(path, F_OK))
			return true;
	}
	return false;
}

static void add_stopped(pid_t thread)
{
	pid_t *more = was_stopped(thread) ? NULL : reallocarray(stopped, stopped_count + 1, sizeof(*stopped));

	if (!more)
		return;
	stopped = more;
	stopped[stopped_count++] = thread;
}

static bool is_stopped(pid_t thread)
{
	siginfo_t info;

	return !ptrace(PTRACE_GETSIGINFO, thread, NULL, &info) && info.si_code >> 8 == PTRACE_EVENT_STOP &&
	       info.si_signo != SIGTRAP;
}

void hide_terminal_stop(siginfo_t *info)
{
	if (info->si_code >> 8 == PTRACE_EVENT_STOP && (info->si_signo == SIGTTIN || info->si_signo == SIGTTOU))
		info->si_signo = SIGSTOP;
}

void note_interrupted(pid_t thread)
{
	interrupted.thread = thread;
	interrupted.has_skipped = false;
}

void begin_skip(pid_t thread)
{
	if (thread != interrupted.thread)
		return;
	add_stopped(thread);
	if (!interrupted.has_skipped && is_stopped(thread)) {
		/* CRIU waits for its own PTRACE_INTERRUPT. A thread that was about to stop then has stopped
		 * once for both. */
		(void)syscall(SYS_ptrace, PTRACE_INTERRUPT, thread, NULL, NULL);
	} else if (block_signals(thread, &interrupted.mask)) {
		/* The kernel would report a pending signal of a lower number first. */
		(void)set_mask(thread, interrupted.mask | ~((uint64_t)1 << (SIGTSTP - 1)));
		interrupted.is_masked = true;
	}
	interrupted.has_skipped = true;
}

void end_skip(pid_t thread)
{
	const int error = errno;

	if (interrupted.is_masked && thread == interrupted.thread) {
		interrupted.is_masked = false;
		(void)set_mask(thread, interrupted.mask);
	}
	errno = error;
}

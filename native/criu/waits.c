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
#include <time.h>
#include <unistd.h>

#include "cuts.h"
#include "priorities.h"
#include "traced.h"

/* Among the images, which are where CRIU works: a line for each wait, with its thread and its end by the clock of
 * the cluster (src/ssi/node/migration/criu/waits.py). */
#define WAITS "waits.img"
#define WAIT_LEFT "wait_left_ns"

enum { ERESTART_RESTARTBLOCK = 516 };

/* The calls that have done nothing if the freeze has interrupted them. */
static const long repeated[] = { SYS_read,	 SYS_write,	  SYS_poll,
				 SYS_ioctl,	 SYS_pread64,	  SYS_pwrite64,
				 SYS_readv,	 SYS_writev,	  SYS_select,
				 SYS_pause,	 SYS_nanosleep,	  SYS_accept,
				 SYS_sendto,	 SYS_recvfrom,	  SYS_sendmsg,
				 SYS_recvmsg,	 SYS_wait4,	  SYS_semop,
				 SYS_msgsnd,	 SYS_msgrcv,	  SYS_rt_sigtimedwait,
				 SYS_futex,	 SYS_semtimedop,  SYS_clock_nanosleep,
				 SYS_epoll_wait, SYS_waitid,	  SYS_pselect6,
				 SYS_ppoll,	 SYS_epoll_pwait, SYS_accept4,
				 SYS_recvmmsg,	 SYS_sendmmsg,	  SYS_epoll_pwait2 };

int64_t read_real(void)
{
	struct timespec now;

	(void)clock_gettime(CLOCK_REALTIME, &now);
	return (int64_t)now.tv_sec * SECOND + now.tv_nsec;
}

struct deadline {
	long thread;
	int64_t until;
};

static void *deadlines;

static int compare_threads(const void *first, const void *second)
{
	const struct deadline *one = first, *other = second;

	return (one->thread > other->thread) - (one->thread < other->thread);
}

static void add_deadline(long thread, int64_t until)
{
	struct deadline *one = malloc(sizeof(*one)), **found;

	if (one)
		*one = (struct deadline){ thread, until };
	if (one && (found = tsearch(one, &deadlines, compare_threads)))
		*found = one;
}

void note_wait(pid_t pid)
{
	char left[WAIT_LINE];
	int64_t end;
	CLOSED int list = -1;

	if (!read_text(pid, WAIT_LEFT, left, sizeof(left)) || left[0] == '-')
		return;
	end = read_real() + strtoll(left, NULL, 10);
	add_deadline(pid, end);
	list = open(WAITS, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
	if (list >= 0)
		(void)dprintf(list, "%d %" PRId64 "\n", pid, end);
}

void load_waits(void)
{
	FCLOSED FILE *list = fopen(WAITS, "re");
	char line[WAIT_LINE], *end;

	while (list && fgets(line, sizeof(line), list)) {
		const long thread = strtol(line, &end, 10);
		const int64_t until = strtoll(end, NULL, 10);

		if (until >= 0)
			add_deadline(thread, until);
	}
}

/* Returns the end of a thread's wait, or NULL. */
static const struct deadline *find_deadline(pid_t pid)
{
	const struct deadline wanted = { .thread = pid };
	struct deadline **found = tfind(&wanted, &deadlines, compare_threads);

	return found ? *found : NULL;
}

bool rewind_call(pid_t pid, struct user_regs_struct *regs)
{
	char text[WAIT_LINE], *resumed;
	long call = (long)regs->orig_rax;

	if ((long)regs->rax != -EINTR && (long)regs->rax != -ERESTART_RESTARTBLOCK)
		return false;
	if (call == SYS_restart_syscall && read_text(pid, WAIT_LEFT, text, sizeof(text)) &&
	    (resumed = strchr(text, ' ')))
		call = strtol(resumed, NULL, 10);
	for (size_t i = 0; i < sizeof(repeated) / sizeof(*repeated); i++)
		if (call == repeated[i]) {
			regs->rax = (uint64_t)call;
			regs->rip -= strlen(SYSTEM_CALL);
			regs->orig_rax = UINT64_MAX;
			return true;
		}
	return false;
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
	/* CRIU may have given up before it has touched the registers. The kernel restarts other calls. */
	if ((long)regs.rax == -EINTR && rewind_call(pid, &regs))
		return !ptrace(PTRACE_SETREGS, pid, NULL, &regs);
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
	const long done = rewind_cut(pid);
	int stopped_by = 0;
	uint64_t mask;
	bool begun;

	if (!is_before_call(pid) || !block_signals(pid, &mask))
		return false;
	(void)ptrace(PTRACE_SETOPTIONS, pid, NULL, PTRACE_O_TRACESYSGOOD | (done ? PTRACE_O_EXITKILL : 0));
	begun = begin_call(pid, &stopped_by);
	if (begun)
		limit_wait(pid);
	if (begun && done)
		skip_done(pid, done);
	if (stopped_by)
		(void)syscall(SYS_kill, pid, stopped_by);
	(void)set_mask(pid, mask);
	if (!begun)
		return false;
	return_priority(pid);
	(void)ptrace(PTRACE_SETOPTIONS, pid, NULL, NULL);
	return !ptrace(PTRACE_CONT, pid, NULL, NULL);
}

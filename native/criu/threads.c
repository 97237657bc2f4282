/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "threads.h"

#include <elf.h>
#include <errno.h>
#include <sys/ptrace.h>
#include <sys/uio.h>

#include "cuts.h"
#include "priorities.h"
#include "traced.h"
#include "waits.h"

int on_interrupt(pid_t thread)
{
	note_wait(thread);
	return 0;
}

/* CRIU's own wait for the first thread would last for ever if the process is killed during the dump. */
int on_wait(pid_t thread)
{
	if (await_status(thread))
		return 0;
	errno = ECHILD;
	return -1;
}

/* CRIU saves the registers as they are after this function, and gives them back to a thread that stays. */
int on_frozen(pid_t thread, bool is_stopped)
{
	struct user_regs_struct regs;
	struct iovec set = { .iov_base = &regs, .iov_len = sizeof(regs) };

	/* Not earlier: a thread that is still running could fork with the lent priority. */
	lend_priority(thread);
	/* A 32-bit thread has other registers and other calls. */
	if (ptrace(PTRACE_GETREGSET, thread, NT_PRSTATUS, &set) || set.iov_len != sizeof(regs))
		return -ENOTSUP;
	if (is_stopped)
		note_stopped(thread, &regs);
	else
		note_cut(thread, &regs);
	return rewind_call(thread, &regs) ? (int)ptrace(PTRACE_SETREGSET, thread, NT_PRSTATUS, &set) : 0;
}

int on_detach(pid_t thread, bool is_stopped)
{
	/* A stopped process must not perform its calls. */
	if (!keep_interrupted(thread) && !is_stopped && release_thread(thread))
		return 0;
	return_priority(thread);
	return -ENOTSUP;
}

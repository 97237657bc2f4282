/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A tracer reads back the flags that it has written. */
#define _GNU_SOURCE
#include <err.h>
#include <signal.h>
#include <stdio.h>
#include <sys/ptrace.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>

enum { ARITHMETIC = 0x8d5 };

int main(void)
{
	struct user_regs_struct regs;
	const pid_t pid = fork();

	if (!pid && !ptrace(PTRACE_TRACEME, 0, NULL, NULL))
		(void)raise(SIGSTOP);
	if (pid <= 0 || waitpid(pid, NULL, 0) != pid || ptrace(PTRACE_GETREGS, pid, NULL, &regs))
		err(2, "start");
	regs.eflags |= ARITHMETIC;
	if (ptrace(PTRACE_SETREGS, pid, NULL, &regs))
		err(2, "set");
	regs.eflags ^= ARITHMETIC;
	if (ptrace(PTRACE_SETREGS, pid, NULL, &regs) || ptrace(PTRACE_GETREGS, pid, NULL, &regs))
		err(2, "clear");
	(void)kill(pid, SIGKILL);
	if (regs.eflags & ARITHMETIC)
		errx(1, "the flags %#llx are still set", regs.eflags & ARITHMETIC);
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A tracer reads -1 from orig_rax of a process that computes, or has returned from a signal handler. */
#define _GNU_SOURCE
#include <err.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <unistd.h>

static void expect_no_call(pid_t pid, const char *when)
{
	struct user_regs_struct regs;

	if (waitpid(pid, NULL, 0) != pid || ptrace(PTRACE_GETREGS, pid, NULL, &regs))
		err(2, "ptrace");
	if ((long)regs.orig_rax != -1)
		errx(1, "orig_rax is %ld %s", (long)regs.orig_rax, when);
}

/* The signal is blocked until the handler returns. */
static void handle(int number)
{
	(void)raise(number);
}

int main(void)
{
	volatile int *computes = mmap(NULL, sizeof(int), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	pid_t pid;

	if (computes == MAP_FAILED || signal(SIGUSR1, handle) == SIG_ERR || (pid = fork()) < 0)
		err(2, "fork");
	if (!pid && !ptrace(PTRACE_TRACEME, 0, NULL, NULL))
		for (;;)
			*computes = 1;
	while (!*computes)
		usleep(1000);
	(void)kill(pid, SIGUSR1);
	expect_no_call(pid, "in a loop");
	(void)ptrace(PTRACE_CONT, pid, NULL, SIGUSR1);
	expect_no_call(pid, "after a handler");
	(void)kill(pid, SIGKILL);
	puts("ok");
	return 0;
}

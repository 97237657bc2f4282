/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Steps a child through a reading of the clock, and fetches each instruction as a debugger does. */
#include <err.h>
#include <errno.h>
#include <signal.h>
#include <sys/ptrace.h>
#include <sys/user.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

int main(void)
{
	const time_t before = time(NULL);
	const pid_t child = fork();
	struct user_regs_struct regs;
	struct timespec now;
	int status = 1;

	if (!child) {
		if (ptrace(PTRACE_TRACEME, 0, NULL, NULL) || raise(SIGSTOP))
			err(1, "trace");
		_exit(clock_gettime(CLOCK_REALTIME, &now) || now.tv_sec < before);
	}
	while (wait(&status) == child && WIFSTOPPED(status)) {
		errno = 0;
		(void)ptrace(PTRACE_GETREGS, child, NULL, &regs);
		(void)ptrace(PTRACE_PEEKTEXT, child, regs.rip, NULL);
		if (errno || ptrace(PTRACE_SINGLESTEP, child, NULL, NULL))
			err(1, "at %#llx", regs.rip);
	}
	return status != 0;
}

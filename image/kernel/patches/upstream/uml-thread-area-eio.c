/* SPDX-License-Identifier: GPL-2.0-or-later */
/* PTRACE_GET_THREAD_AREA fails with EIO. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void)
{
	long area[2];
	pid_t child = fork();

	if (!child)
		_exit(ptrace(PTRACE_TRACEME, 0, 0, 0) || raise(SIGSTOP));
	if (waitpid(child, NULL, 0) < 0 || ptrace(PTRACE_SETOPTIONS, child, 0, PTRACE_O_EXITKILL))
		err(2, "trace");
	if (!ptrace(PTRACE_GET_THREAD_AREA, child, 12, area) || errno != EIO)
		err(1, "PTRACE_GET_THREAD_AREA");
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* rt_sigreturn() sets the alternate stack that the signal frame names. */
#define _GNU_SOURCE
#include <err.h>
#include <signal.h>
#include <stdio.h>

static char stack[1 << 16];

static void handle(int number, siginfo_t *info, void *frame)
{
	(void)number, (void)info;
	((ucontext_t *)frame)->uc_stack = (stack_t){ .ss_sp = stack, .ss_size = sizeof(stack) };
}

int main(void)
{
	struct sigaction action = { .sa_sigaction = handle, .sa_flags = SA_SIGINFO };
	stack_t found;

	if (sigaction(SIGUSR1, &action, NULL) || raise(SIGUSR1) || sigaltstack(NULL, &found))
		err(2, "signal");
	if (found.ss_sp != stack)
		errx(1, "the process has no alternate stack");
	puts("ok");
	return 0;
}

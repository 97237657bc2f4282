/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A loop without system calls has user time, and its ITIMER_VIRTUAL expires. */
#include <err.h>
#include <signal.h>
#include <stdio.h>
#include <sys/time.h>

static volatile sig_atomic_t first;

static void handle(int number)
{
	if (!first)
		first = number;
}

int main(void)
{
	const struct itimerval user = { .it_value.tv_usec = 100000 }, all = { .it_value.tv_sec = 3 };

	signal(SIGVTALRM, handle);
	signal(SIGPROF, handle);
	if (setitimer(ITIMER_VIRTUAL, &user, NULL) || setitimer(ITIMER_PROF, &all, NULL))
		err(2, "setitimer");
	while (!first)
		;
	if (first != SIGVTALRM)
		errx(1, "no user time in 3 s of CPU time");
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The kernel survives forks that the host refuses. Run as init, with seccomp=on and room for 64 processes on the host. */
#include <err.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

enum { ROUNDS = 10, FORKS = 80 };

int main(void)
{
	for (int round = 0; round < ROUNDS; round++) {
		int refused = 0;

		for (int i = 0; i < FORKS; i++) {
			const pid_t child = fork();

			if (!child)
				return pause();
			refused += child < 0;
		}
		if (!refused || refused == FORKS)
			errx(1, "%d of %d forks failed", refused, FORKS);
		kill(-1, SIGKILL);
		while (wait(NULL) > 0)
			;
	}
	puts("ok");
	return 0;
}

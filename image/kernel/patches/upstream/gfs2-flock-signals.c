/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A signal interrupts flock(). Run in a directory of GFS2 with lock_dlm. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/file.h>
#include <unistd.h>

static void handle(int number)
{
	(void)number;
}

int main(void)
{
	struct sigaction action = { .sa_handler = handle };
	int held = open("lock", O_RDWR | O_CREAT, 0600), other = open("lock", O_RDWR);

	if (unlink("lock") || flock(held, LOCK_EX) || sigaction(SIGALRM, &action, NULL))
		err(2, "lock");
	if (!fork()) { /* the child keeps the lock for three seconds */
		close(other);
		sleep(3);
		_exit(0);
	}
	close(held);
	alarm(1);
	if (!flock(other, LOCK_EX) || errno != EINTR)
		errx(1, "the signal has not interrupted flock()");
	puts("ok");
	return 0;
}

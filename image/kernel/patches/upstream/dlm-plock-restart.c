/* SPDX-License-Identifier: GPL-2.0-or-later */
/* SA_RESTART restarts the wait for a record lock. Run in a directory of GFS2 with lock_dlm. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

static void handle(int number)
{
	(void)number;
}

int main(void)
{
	struct flock all = { .l_type = F_WRLCK };
	struct sigaction action = { .sa_handler = handle, .sa_flags = SA_RESTART };
	int held = open("lock", O_RDWR | O_CREAT, 0600), other = open("lock", O_RDWR);

	if (unlink("lock") || fcntl(held, F_OFD_SETLK, &all) || sigaction(SIGALRM, &action, NULL))
		err(2, "lock");
	if (!fork()) { /* the child keeps the lock for three seconds */
		close(other);
		sleep(3);
		_exit(0);
	}
	close(held);
	alarm(1);
	if (fcntl(other, F_SETLKW, &all))
		err(1, "F_SETLKW");
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Signals may interrupt flock() again and again. Run in one directory of GFS2 with lock_dlm, on two
 * nodes at once, over a network with a varying delay. A faulty kernel logs "remwait error", and hangs.
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static void handle(int number)
{
	(void)number;
}

int main(void)
{
	const struct sigaction action = { .sa_handler = handle };
	char name[] = "lock0";

	/* Each node is the master of some of the locks. */
	for (; name[4] < '7' && fork(); name[4]++)
		continue;
	const int fd = open(name, O_RDWR | O_CREAT, 0600);
	const time_t end = time(NULL) + 10;

	if (fd < 0 || sigaction(SIGALRM, &action, NULL))
		err(2, "%s", name);
	while (time(NULL) < end) {
		ualarm(1 + (useconds_t)random() % 10000, 200);
		if (!flock(fd, random() % 2 ? LOCK_EX : LOCK_SH))
			flock(fd, LOCK_UN);
	}
	ualarm(0, 0);
	while (wait(NULL) > 0)
		continue;
	if (name[4] == '7')
		puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A program of a root's own C library: it moves by libssi, and starts programs in three ways. */
#include <spawn.h>
#include <ssi.h>
#include <stdio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

extern char **environ;

int main(int argc, char **argv)
{
	pid_t child;

	if (argc < 2 || ssi_migrate(2) || time(NULL) < 0)
		return 1;
	printf("%d\n", (int)clusternode_num());
	fflush(stdout);
	if (posix_spawnp(&child, argv[1], NULL, NULL, argv + 1, environ))
		return 2;
	wait(NULL);
	if (fork())
		wait(NULL);
	return execvp(argv[1], argv + 1);
}

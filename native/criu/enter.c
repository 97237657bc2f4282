/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * enter [-t TIME] MOUNTS PROGRAM [ARGUMENT]...: runs a program in another mount namespace and time
 * namespace, as nsenter(1) would, which takes longer to load than to run.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { ARGUMENTS = 3, FAILED = 127 };

static bool enter(const char *path)
{
	const int space = open(path, O_RDONLY | O_CLOEXEC);

	if (space >= 0 && !setns(space, 0))
		return true;
	perror(path);
	return false;
}

int main(int argc, char **argv)
{
	if (argc >= ARGUMENTS && !strcmp(argv[1], "-t")) {
		if (!enter(argv[2]))
			return FAILED;
		argc -= 2;
		argv += 2;
	}
	if (argc < ARGUMENTS || !enter(argv[1]) || chdir("/"))
		return FAILED;
	execv(argv[2], argv + 2);
	perror(argv[2]);
	return FAILED;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * enter NAMESPACE PROGRAM [ARGUMENT]...: runs a program of another mount namespace, as nsenter(1) would,
 * which takes longer to load than to run.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <unistd.h>

enum { ARGUMENTS = 3, FAILED = 127 };

int main(int argc, char **argv)
{
	int space;

	if (argc < ARGUMENTS)
		return FAILED;
	space = open(argv[1], O_RDONLY | O_CLOEXEC);
	if (space < 0 || setns(space, CLONE_NEWNS) || chdir("/")) {
		perror(argv[1]);
		return FAILED;
	}
	execv(argv[2], argv + 2);
	perror(argv[2]);
	return FAILED;
}

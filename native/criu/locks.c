/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "locks.h"

#include <errno.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client.h"

static void __attribute__((noreturn)) take(int fd, int operation, const struct flock *range)
{
	const int waiting = operation == F_OFD_SETLK ? F_OFD_SETLKW : operation;
	int result;

	do
		result = range ? fcntl(fd, waiting, range) : flock(fd, operation);
	while (result && errno == EINTR);
	_exit(result ? EXIT_FAILURE : EXIT_SUCCESS);
}

/* A lock belongs to the descriptors, so a taker that shares the descriptors locks for the task. The
 * taker is an orphan, of which the task hears nothing. */
int queue_for_lock(int fd, int operation, const struct flock *range)
{
	pid_t *taker = mmap(NULL, sizeof(*taker), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	pid_t between;
	int status = -1;
	bool told;

	if (taker == MAP_FAILED)
		return -1;
	between = (pid_t)syscall(SYS_clone, CLONE_FILES, NULL, NULL, NULL, 0);
	if (between == 0) {
		const pid_t child = (pid_t)syscall(SYS_clone, CLONE_FILES | SIGCHLD, NULL, NULL, NULL, 0);

		if (child == 0)
			take(fd, operation, range);
		*taker = child;
		_exit(child < 0);
	}
	while (between > 0 && waitpid(between, &status, __WALL) < 0 && errno == EINTR)
		continue;
	told = !status && notify_daemon(MOVE_LOCK, *taker);
	if (!told && *taker > 0)
		(void)kill(*taker, SIGKILL);
	(void)munmap(taker, sizeof(*taker));
	return told ? 0 : -1;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "inplace.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <limits.h>
#include <linux/sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "client.h"
#include "owners.h"
#include "proc.h"
#include "tree.h"
#include "waits.h"
#include "zombies.h"
#include "../lib/clocks.h"
#include "../lib/ghostly.h"

/* In the image directory, a line for each child on another node: PID, group, session, UID, GID and node. */
#define RELATIVES REAL_PROC "/self/fd/3/relatives"
/* In the image directory: when their clocks were right (src/ssi/node/migration/criu/rewrite.py). */
#define CLOCKS REAL_PROC "/self/fd/3/clocks"

enum { DECIMALS = 16 };

/* Older headers lack this constant. */
#ifndef PR_TIMER_CREATE_RESTORE_IDS
#define PR_TIMER_CREATE_RESTORE_IDS 77
#endif

/* -- the task's children ---------------------------------------------------------------------- */

static void __attribute__((noreturn)) be_child_proxy(pid_t group, pid_t session, uid_t user, gid_t users, int node)
{
	char name[] = "onnode", word[] = "its-command", number[DECIMALS];
	char *words[] = { name, number, word, NULL }, *none[] = { NULL };

	(void)snprintf(number, sizeof(number), "%d", node);
	/* If the group has no other process here, the child proxy stays in its parent's group. */
	if (session == getpid())
		(void)setsid();
	else
		(void)setpgid(0, group);
	if (close_range(0, UINT_MAX, 0) || open("/dev/null", O_RDWR) != STDIN_FILENO ||
	    dup(STDIN_FILENO) != STDOUT_FILENO || dup(STDIN_FILENO) != STDERR_FILENO || chdir("/") ||
	    setgroups(0, NULL) || setresgid(users, users, users) || setresuid(user, user, user) ||
	    setpriority(PRIO_PROCESS, 0, 0))
		_exit(EXIT_FAILURE);
	(void)execve(GHOST_PROGRAM, words, none);
	_exit(EXIT_FAILURE);
}

/* Forks the child proxies as children of the task, which is going to wait for them. */
static bool make_child_proxies(void)
{
	FCLOSED FILE *list = fopen(RELATIVES, "re");
	int pid, group, session, node;
	unsigned int user, users;

	while (list && fscanf(list, "%d %d %d %u %u %d", &pid, &group, &session, &user, &users, &node) == 6) {
		struct clone_args args = {
			.exit_signal = SIGCHLD,
			.set_tid = (uint64_t)(uintptr_t)&pid,
			.set_tid_size = 1,
		};
		const long child = syscall(SYS_clone3, &args, sizeof(args));

		if (child == 0)
			be_child_proxy(group, session, user, users, node);
		if (child < 0)
			return false;
	}
	return true;
}

void forget_child_signals(void)
{
	const struct timespec now = { 0 };
	sigset_t child;

	sigemptyset(&child);
	sigaddset(&child, SIGCHLD);
	while (sigtimedwait(&child, NULL, &now) > 0)
		continue;
}

/* -- timers and clocks ------------------------------------------------------------------------ */

/* CRIU makes timers, from number 0 on, until a timer has the wanted number. The kernel counts the
 * timers of a process for as long as the process lives, and this task has been the same process
 * before. Setting the number of a timer also sets the next number, and 0 follows the last
 * number. */
static void count_timers_anew(void)
{
	struct sigevent silent = { .sigev_notify = SIGEV_NONE };
	int timer = INT_MAX;

	if (prctl(PR_TIMER_CREATE_RESTORE_IDS, 1, 0, 0, 0))
		return;
	if (!syscall(SYS_timer_create, CLOCK_MONOTONIC, &silent, &timer))
		(void)syscall(SYS_timer_delete, timer);
	(void)prctl(PR_TIMER_CREATE_RESTORE_IDS, 0, 0, 0, 0);
}

/* When the clocks in the images were right, in nanoseconds; 0 if that is not known. */
static int64_t clocks_set;

static void find_clocks(void)
{
	FCLOSED FILE *file = fopen(CLOCKS, "re");

	if (file && fscanf(file, "%" SCNd64, &clocks_set) != 1)
		clocks_set = 0;
}

int find_age_of_clocks(int64_t *nanoseconds)
{
	if (!clocks_set)
		return -ENOTSUP;
	*nanoseconds = read_real() - clocks_set;
	return 0;
}

/* -- the roles change ------------------------------------------------------------------------- */

int change_roles(void)
{
	const volatile pid_t self = getpid(); /* not in a register, because of vfork() */
	int told[2];
	sigset_t child;
	pid_t between;
	int status = 0;
	char byte = 0;

	/* The ghost may have had clocks of its own. */
	if (enter_cluster_clocks() || !load_owners() || !load_zombies() || !make_child_proxies() ||
	    pipe2(told, O_CLOEXEC))
		return -1;
	sigemptyset(&child);
	sigaddset(&child, SIGCHLD);
	/* The intermediate child only forks, in the task's memory: a copy would take milliseconds.
	 * The child's SIGCHLD is dropped below. */
	between = vfork(); // NOLINT
	if (between < 0)
		return -1;
	if (between == 0) {
		/* CRIU becomes an orphan, so the task has no extra child later. */
		const pid_t other = fork();

		if (other) {
			(void)prctl(SSI_PR_SKIP_REAPERS, 0UL, 0UL, 0UL, 0UL);
			_exit(other < 0);
		}
		/* CRIU gets its own session: otherwise an unreaped CRIU would keep the PID of the
		 * process taken here, even after the process has moved on. */
		(void)setsid();
		spare(getpid());
		(void)sigprocmask(SIG_UNBLOCK, &child, NULL);
		/* The task would wait for ever for a CRIU that has been killed. */
		if (!notify_daemon(MOVE_CRIU, 0) || write(told[1], &byte, sizeof(byte)) < 0)
			_exit(1);
		close(told[0]);
		close(told[1]);
		return self;
	}
	close(told[1]);
	while (waitpid(between, &status, __WALL) < 0 && errno == EINTR)
		continue;
	/* The read meets the end of the pipe if CRIU is killed before writing. */
	if (!status && read(told[0], &byte, sizeof(byte)) != sizeof(byte))
		status = -1;
	close(told[0]);
	if (status) {
		errno = EAGAIN;
		return -1;
	}
	forget_child_signals();
	count_timers_anew();
	find_clocks();
	/* Only its parent hears that a descendant's restore has failed. */
	if (is_tree())
		(void)sigprocmask(SIG_UNBLOCK, &child, NULL);
	return 0;
}

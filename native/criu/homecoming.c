/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * homecoming MOVE: the program that a ghost process executes in a return migration. It is set-user-ID root, because
 * CRIU must run as root.
 *
 * homecoming MOVE PID: the form for `restart`. A new child of the caller's parent, with that PID, becomes CRIU. The
 * caller exits with 0, or with the errno of the fork.
 *
 * homecoming MOVE failed|restored: the way back, for a process that stays on the source. The caller becomes the ghost
 * again. It is either CRIU, which has the ghost's user in its environment, or the restored process.
 *
 * Any user may run homecoming. ssid confirms the PID, and tells only the expected process which program comes next.
 * homecoming does nothing but execute that program.
 */
#define _GNU_SOURCE
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <inttypes.h>
#include <limits.h>
#include <linux/sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "client.h"

enum { IMAGES = 3, MAX_WORDS = 64, MAX_FILES = 1 << 16, USER_ROOM = 4096, DECIMAL = 10 };

/* Writes the caller's IDs, nice value and limits, for a return to a ghost; false if the text
 * does not fit. */
static bool describe_user(char *text, size_t size)
{
	gid_t groups[NGROUPS_MAX]; // NOLINT
	const int count = getgroups(NGROUPS_MAX, groups);
	struct rlimit limit;
	size_t length = (size_t)snprintf(text, size, "%s=%u %u %d", MOVE_USER, getuid(), getgid(),
					 getpriority(PRIO_PROCESS, 0) - PRIO_MIN);

	if (count < 0)
		return false;
	for (int which = 0; which < RLIM_NLIMITS; which++) {
		if (getrlimit((__rlimit_resource_t)which, &limit))
			return false;
		length += (size_t)snprintf(text + length, size - length, " %ju %ju", (uintmax_t)limit.rlim_cur,
					   (uintmax_t)limit.rlim_max);
	}
	for (int i = 0; i < count && length < size; i++)
		length += (size_t)snprintf(text + length, size - length, " %u", groups[i]);
	return length < size;
}

/* Returns to the IDs, nice value and limits that describe_user() has written. */
static bool take_user(const char *words)
{
	static gid_t groups[NGROUPS_MAX]; // NOLINT
	uintmax_t numbers[3 + 2 * RLIM_NLIMITS];
	size_t count = 0;
	char *end;

	for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++, words = end) {
		numbers[i] = strtoumax(words, &end, DECIMAL);
		if (end == words)
			return false;
	}
	for (; count < NGROUPS_MAX && *words; count++, words = end)
		groups[count] = (gid_t)strtoumax(words, &end, DECIMAL);
	for (int which = 0; which < RLIM_NLIMITS; which++) {
		const struct rlimit limit = { numbers[3 + 2 * which], numbers[4 + 2 * which] };

		(void)setrlimit((__rlimit_resource_t)which, &limit);
	}
	return !setpriority(PRIO_PROCESS, 0, (int)numbers[2] + PRIO_MIN) && !setgroups(count, groups) &&
	       !setresgid((gid_t)numbers[1], (gid_t)numbers[1], (gid_t)numbers[1]) &&
	       !setresuid((uid_t)numbers[0], (uid_t)numbers[0], (uid_t)numbers[0]);
}

/* Takes back the ghost's descriptors, of which ssid has duplicates. */
static bool take_kept(const char *move, const char *variable)
{
	static struct answer answer;
	const char *next = strchr(variable, '=');

	while (next && next[1] && next[1] != ';') {
		char *end;
		const int fd = (int)strtol(next + 1, &end, DECIMAL);

		if (ask_until_answered(move, MOVE_KEPT, fd, &answer) != MOVE_CONTINUE || answer.fd < 0)
			return false;
		if (answer.fd == fd ? fcntl(fd, F_SETFD, 0) : dup2(answer.fd, fd) < 0 || close(answer.fd))
			return false;
		next = *end == ',' ? end : NULL;
	}
	return true;
}

/* Gives up the IDs that the set-user-ID bit has granted. That works without capabilities. */
static bool keep_user(void)
{
	return !setresgid(getgid(), getgid(), getgid()) && !setresuid(getuid(), getuid(), getuid());
}

/* Turns the caller into a ghost of the described user, or of its own if that is NULL; returns on failure. */
static void be_ghost(const char *move, const char *user, bool is_restored)
{
	static struct answer answer;
	char *words[GHOST_ARGS], **variables;

	(void)close_range(0, UINT_MAX, 0);
	if (ask_until_answered(move, MOVE_BACK, is_restored, &answer) != MOVE_GHOST)
		return;
	variables = unpack_argv(&answer, words, GHOST_ARGS);
	if (variables && variables[0] && take_kept(move, variables[0]) && !chdir("/") &&
	    (user ? take_user(user) : keep_user()))
		(void)execve(GHOST_PROGRAM, words, variables);
}

/* Returns only in the new process. */
static void fork_sibling(pid_t pid)
{
	struct clone_args args = { .flags = CLONE_PARENT, .set_tid = (uint64_t)(uintptr_t)&pid, .set_tid_size = 1 };
	const long made = syscall(SYS_clone3, &args, sizeof(args));

	if (made)
		_exit(made < 0 ? errno : 0);
}

/* Executes CRIU, with the variable `user` unless that is NULL; returns on failure. */
static void be_criu(const char *move, pid_t pid, char *user)
{
	static struct answer answer;
	char *words[MAX_WORDS] = { NULL }, **variables;

	/* Close all inherited descriptors: ssid has duplicates of the descriptors that matter. */
	if (close_range(0, UINT_MAX, 0) || open("/dev/null", O_RDWR) != STDIN_FILENO ||
	    dup(STDIN_FILENO) != STDOUT_FILENO || dup(STDIN_FILENO) != STDERR_FILENO)
		return;
	/* ssid answers only the expected process. The answer's descriptor never has the number of
	 * the connection. */
	if (ask_until_answered(move, MOVE_HOME, pid, &answer) != MOVE_CONTINUE || answer.fd < 0)
		return;
	variables = unpack_argv(&answer, words, MAX_WORDS - 1);
	if (!variables || !words[0] || dup2(answer.fd, IMAGES) != IMAGES || close_range(IMAGES + 1, UINT_MAX, 0))
		return;
	variables[answer.packet.head.variables] = user;
	if (setgroups(0, NULL) || setresgid(0, 0, 0) || setresuid(0, 0, 0))
		return;
	if (pid)
		fork_sibling(pid);
	/* A user's limits are not for CRIU, which sets them anew in the end. */
	for (int which = 0; which < RLIM_NLIMITS; which++)
		(void)setrlimit((__rlimit_resource_t)which, &(struct rlimit){
								    which == RLIMIT_NOFILE ? MAX_FILES : RLIM_INFINITY,
								    which == RLIMIT_NOFILE ? MAX_FILES : RLIM_INFINITY,
							    });
	(void)setpriority(PRIO_PROCESS, 0, MOVE_NICE);
	(void)execve(words[0], words, variables);
}

/* ssid would not answer a request with any other text. */
static bool is_id(const char *move)
{
	while (isalnum((unsigned char)*move))
		move++;
	return !*move;
}

/* Returns only on failure. */
static void run(const char *move, const char *word)
{
	static char variable[USER_ROOM];
	const bool is_described = describe_user(variable, sizeof(variable));
	/* Only root may choose the ghost's user. */
	const char *user = getuid() ? NULL : getenv(MOVE_USER);
	const pid_t pid = word ? (pid_t)strtol(word, NULL, DECIMAL) : 0;

	if (!word || pid) {
		be_criu(move, pid, is_described ? variable : NULL);
		user = is_described ? variable + sizeof(MOVE_USER) : "";
	}
	if (!pid)
		be_ghost(move, user, word && !strcmp(word, HOMECOMING_RESTORED));
}

int main(int argc, char **argv)
{
	if ((argc == 2 || argc == 3) && is_id(argv[1]))
		run(argv[1], argv[2]);
	/* The parent sees the same end as for a process whose node was lost. */
	(void)kill(getpid(), SIGKILL);
	return EXIT_FAILURE;
}

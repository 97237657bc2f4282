/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * levelled.so: loaded into the descendants of bash-ll, so their programs may start on other nodes.
 *
 * While another node would serve a new process better, ssid keeps a file that lists the programs
 * not worth placing (src/ssi/node/services/leveller/placing.py). The library then starts a program through
 * PLACE, which asks ssid, and becomes the program or its ghost. Without the file, the library costs
 * one system call for each program.
 *
 * Between vfork() and exec the memory is the parent's: nothing here is kept or allocated.
 */
#define _GNU_SOURCE
#include <alloca.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <spawn.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "closed.h"

#ifndef STAYING
#define STAYING "/run/ssi/staying"
#endif
#ifndef PLACE
#define PLACE "/usr/lib/ssi/place"
#endif

enum {
	BITS = 32768,	/* of the file: one for each remainder of an inode's number */
	OURS = 3,	/* words before the program's argv: "place", the inode, the path */
	MOST_WORDS = 4096,
	NUMBER = 24,	/* characters */
	LINE = 8192,
};

typedef int execute_function(const char *, char *const *, char *const *);
typedef int spawn_function(pid_t *, const char *, const posix_spawn_file_actions_t *,
			   const posix_spawnattr_t *, char *const *, char *const *);

static execute_function *execute_by_path;
static spawn_function *spawn, *spawn_by_path;

/* Early: the dynamic linker is not to be called between vfork() and exec. */
static void __attribute__((constructor)) find_functions(void)
{
	execute_by_path = (execute_function *)(uintptr_t)dlsym(RTLD_NEXT, "execvpe");
	spawn = (spawn_function *)(uintptr_t)dlsym(RTLD_NEXT, "posix_spawn");
	spawn_by_path = (spawn_function *)(uintptr_t)dlsym(RTLD_NEXT, "posix_spawnp");
}

/* Whether the daemon is to be asked about a program; if so, `file` has the program's status. */
static bool is_asked_about(const char *path, struct stat *file)
{
	CLOSED const int staying = open(STAYING, O_RDONLY | O_CLOEXEC);
	unsigned char byte;
	uint64_t bit;

	if (staying < 0 || stat(path, file))
		return false;
	bit = file->st_ino % BITS;
	return pread(staying, &byte, 1, (off_t)(bit / 8)) == 1 && !(byte >> (bit % 8) & 1);
}

/* Whether the kernel would run the file, and with the caller's own IDs. */
static bool is_plain(const char *path, const struct stat *file)
{
	char begin[4] = { 0 };
	CLOSED int fd = -1;

	if (!S_ISREG(file->st_mode) || file->st_mode & (S_ISUID | S_ISGID) || access(path, X_OK))
		return false;
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return false;
	(void)!read(fd, begin, sizeof(begin));
	return !memcmp(begin, "\177ELF", 4) || !memcmp(begin, "#!", 2);
}

/* Returns the inode of a program that may begin elsewhere, or 0. */
static uint64_t find_inode(const char *path)
{
	struct stat file;

	return is_asked_about(path, &file) && is_plain(path, &file) ? file.st_ino : 0;
}

static size_t count_words(char *const *argv)
{
	size_t count = 0;

	while (argv[count])
		count++;
	return count;
}

/* Writes the words of PLACE, which has room for OURS more than there are in `argv`. */
static void write_words(char **words, char *inode, const char *path, char *const *argv, size_t count)
{
	static char name[] = "place";

	words[0] = name;
	words[1] = inode;
	words[2] = (char *)(uintptr_t)path;
	memcpy(words + OURS, argv, (count + 1) * sizeof(*argv));
}

/* Returns only if the program is to start here. */
static void try_elsewhere(const char *path, char *const *argv, char *const *environment)
{
	const int before = errno;
	const uint64_t inode = find_inode(path);
	const size_t count = inode && argv ? count_words(argv) : 0;

	if (count && count < MOST_WORDS) {
		char **words = alloca((count + OURS + 1) * sizeof(*words)), number[NUMBER];

		(void)snprintf(number, sizeof(number), "%llu", (unsigned long long)inode);
		write_words(words, number, path, argv, count);
		(void)syscall(__NR_execve, PLACE, words, environment);
	}
	errno = before;
}

/* Writes where the program `name` is found by PATH; false if it is not. */
static bool find_program(const char *name, char *path)
{
	const char *directory = getenv("PATH"), *end;

	if (strchr(name, '/'))
		return snprintf(path, PATH_MAX, "%s", name) < PATH_MAX;
	for (; directory; directory = *end ? end + 1 : NULL) {
		end = strchrnul(directory, ':');
		if (end > directory && snprintf(path, PATH_MAX, "%.*s/%s", (int)(end - directory), directory, name) < PATH_MAX &&
		    !access(path, X_OK))
			return true;
	}
	return false;
}

/*
 * Users ask nproc how many jobs to start, so nproc sees the CPUs of all nodes (/proc/stat).
 * Other programs ask how many threads they can use, and threads stay on one node.
 */
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *mask)
{
	const long written = syscall(__NR_sched_getaffinity, pid, size, mask);
	char line[LINE];
	FCLOSED FILE *cpus = NULL;

	if (written < 0)
		return -1;
	memset((char *)mask + written, 0, size - (size_t)written);
	if (strcmp(program_invocation_short_name, "nproc"))
		return 0;
	cpus = fopen("/proc/stat", "re");
	for (size_t cpu = 0; cpus && fgets(line, sizeof(line), cpus);)
		if (!strncmp(line, "cpu", 3) && line[3] != ' ')
			CPU_SET_S(cpu++, size, mask);
	return 0;
}

int execve(const char *path, char *const argv[], char *const envp[])
{
	try_elsewhere(path, argv, envp);
	return (int)syscall(__NR_execve, path, argv, envp);
}

int execv(const char *path, char *const argv[])
{
	return execve(path, argv, environ);
}

int execvpe(const char *file, char *const argv[], char *const envp[])
{
	char path[PATH_MAX];

	if (find_program(file, path))
		try_elsewhere(path, argv, envp);
	return execute_by_path(file, argv, envp);
}

int execvp(const char *file, char *const argv[])
{
	return execvpe(file, argv, environ);
}

/* Has `how` begin a program that is at `path`, here or elsewhere. */
static int spawn_somewhere(spawn_function *how, pid_t *pid, const char *file, const char *path,
			   const posix_spawn_file_actions_t *actions, const posix_spawnattr_t *attributes,
			   char *const *argv, char *const *environment)
{
	const uint64_t inode = *path ? find_inode(path) : 0;
	const size_t count = inode ? count_words(argv) : 0;

	if (count && count < MOST_WORDS) {
		char **words = alloca((count + OURS + 1) * sizeof(*words)), number[NUMBER];

		(void)snprintf(number, sizeof(number), "%llu", (unsigned long long)inode);
		write_words(words, number, path, argv, count);
		if (!spawn(pid, PLACE, actions, attributes, words, environment))
			return 0;
	}
	return how(pid, file, actions, attributes, argv, environment);
}

int posix_spawn(pid_t *pid, const char *path, const posix_spawn_file_actions_t *actions,
		const posix_spawnattr_t *attributes, char *const argv[], char *const envp[])
{
	return spawn_somewhere(spawn, pid, path, path, actions, attributes, argv, envp);
}

int posix_spawnp(pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions,
		 const posix_spawnattr_t *attributes, char *const argv[], char *const envp[])
{
	char path[PATH_MAX];

	if (!find_program(file, path))
		*path = 0;
	return spawn_somewhere(spawn_by_path, pid, file, path, actions, attributes, argv, envp);
}

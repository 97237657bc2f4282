/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "become.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "client.h"
#include "traced.h"

enum { BECOME_ROOM = 8192 };

struct become {
	struct traced traced;
	int memory;
	uint64_t room, next;
};

/* Puts bytes into the traced process's memory; returns their address, 0 if there is no room. */
static uint64_t put(struct become *be, const void *data, size_t size)
{
	const uint64_t place = be->next;

	if (place + size > be->room + BECOME_ROOM || pwrite(be->memory, data, size, (off_t)place) != (ssize_t)size)
		return 0;
	be->next = (place + size + 15) & ~(uint64_t)15;
	return place;
}

static long exec_ghost(struct become *be, const char *program, char *const *words, const char *variable)
{
	const uint64_t path = put(be, program, strlen(program) + 1);
	uint64_t variables[2] = { put(be, variable, strlen(variable) + 1) };
	uint64_t arguments[GHOST_ARGS] = { 0 }, list, environment;

	for (size_t i = 0; words[i]; i++)
		if (!(arguments[i] = put(be, words[i], strlen(words[i]) + 1)))
			return -E2BIG;
	list = put(be, arguments, sizeof(arguments));
	environment = put(be, variables, sizeof(variables));
	if (!path || !list || !environment || !variables[0])
		return -E2BIG;
	return call(&be->traced, SYS_execve, path, list, environment, 0, 0);
}

/* Returns 0, or a negative errno; after an error the process is as before. */
static long make_ghost(struct become *be, const char *program, char *const *words, const char *variable)
{
	long result = call(&be->traced, SYS_mmap, 0, BECOME_ROOM, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS,
			   UINT64_MAX);

	if (result < 0 && result > -4096)
		return result;
	be->room = be->next = (uint64_t)result;
	/* The kept descriptors must stay open across the exec. */
	for (const char *next = strchr(variable, '='); next && next[1] && next[1] != ';';) {
		char *end;
		const unsigned long fd = strtoul(next + 1, &end, 10);

		result = call(&be->traced, SYS_fcntl, fd, F_SETFD, 0, 0, 0);
		if (result)
			return result;
		next = *end == ',' ? end : NULL;
	}
	return exec_ghost(be, program, words, variable);
}

/* Closes the descriptors that have moved with the body. The ghost of a stopped process does not run,
 * and so would keep their locks, ports and terminals. */
static void close_moved(pid_t pid, const char *variable)
{
	struct traced ghost = { 0 };
	uint64_t first = 0;
	int status;

	/* First the exec must return. */
	if (!resume(pid, &status, pid) || begin_calls(&ghost, pid, 0))
		return;
	for (const char *next = strchr(variable, '='); next && next[1] && next[1] != ';';) {
		char *end;
		const unsigned long fd = strtoul(next + 1, &end, 10);

		if (fd > first)
			(void)call(&ghost, SYS_close_range, first, fd - 1, 0, 0, 0);
		first = fd + 1;
		next = *end == ',' ? end : NULL;
	}
	(void)call(&ghost, SYS_close_range, first, UINT32_MAX, 0, 0, 0);
	end_calls(&ghost);
}

int become(pid_t pid, const char *program, char *const *words, const char *variable)
{
	struct become be = { .memory = open_proc(pid, "mem", O_RDWR) };
	long result;

	if (be.memory < 0)
		return -errno;
	/* Signals from now on are for the ghost, and the exec resets their handlers. */
	result = begin_calls(&be.traced, pid, PTRACE_O_TRACEEXEC);
	if (!result)
		result = make_ghost(&be, program, words, variable);
	if (result)
		end_calls(&be.traced);
	else
		close_moved(pid, variable);
	(void)ptrace(PTRACE_SETOPTIONS, pid, NULL, 0);
	close(be.memory);
	return (int)result;
}

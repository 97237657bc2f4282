/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "loose.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

/* From linux/futex.h. */
enum { ROBUST_SIZE = 24 };

/* Finds the address of the word that the kernel clears. The kernel writes the answer only to the
 * thread's memory: to a place below the stack, which is restored afterwards. Returns 0, or a
 * negative errno. */
static int ask_word(struct loose *thread)
{
	const pid_t pid = thread->traced.pid;
	const uint64_t place = find_scratch(&thread->traced);
	struct iovec there = { .iov_base = (void *)(uintptr_t)place, .iov_len = sizeof(uint64_t) }; // NOLINT
	uint64_t was;
	struct iovec own = { .iov_base = &was, .iov_len = sizeof(was) };
	struct iovec word = { .iov_base = &thread->word, .iov_len = sizeof(thread->word) };
	long result;

	if (process_vm_readv(pid, &own, 1, &there, 1, 0) != sizeof(was))
		return -errno;
	result = call(&thread->traced, SYS_prctl, PR_GET_TID_ADDRESS, place, 0, 0, 0);
	if (!result && process_vm_readv(pid, &word, 1, &there, 1, 0) != sizeof(was))
		result = -errno;
	(void)process_vm_writev(pid, &own, 1, &there, 1, 0);
	return (int)result;
}

static int loosen_thread(struct loose *thread, pid_t pid)
{
	size_t size;
	int result = begin_calls(&thread->traced, pid, 0);

	if (result)
		return result;
	if (syscall(SYS_get_robust_list, pid, &thread->robust, &size))
		result = -errno;
	if (!result)
		result = ask_word(thread);
	if (!result)
		result = (int)call(&thread->traced, SYS_set_robust_list, 0, ROBUST_SIZE, 0, 0, 0);
	if (!result)
		(void)call(&thread->traced, SYS_set_tid_address, 0, 0, 0, 0, 0);
	end_calls(&thread->traced);
	return result;
}

void tie(struct looses *threads)
{
	for (size_t i = 0; i < threads->count; i++) {
		struct loose *thread = &threads->all[i];

		if (!begin_calls(&thread->traced, thread->traced.pid, 0)) {
			(void)call(&thread->traced, SYS_set_robust_list, thread->robust, ROBUST_SIZE, 0, 0, 0);
			(void)call(&thread->traced, SYS_set_tid_address, thread->word, 0, 0, 0, 0);
			end_calls(&thread->traced);
		}
	}
	free(threads->all);
	*threads = (struct looses){ .all = NULL };
}

int loosen(pid_t pid, struct looses *threads)
{
	uint64_t instruction = 0;
	struct dirent *entry;
	int result = 0;
	DIR *directory = fdopendir(open_proc(pid, "task", O_RDONLY | O_DIRECTORY));

	if (!directory)
		return -errno;
	while (!result && (entry = readdir(directory))) {
		const pid_t thread = (pid_t)strtol(entry->d_name, NULL, 10);
		struct loose *more = thread ? reallocarray(threads->all, threads->count + 1, sizeof(*more)) : NULL;

		if (!thread)
			continue;
		if (!more) {
			result = -ENOMEM;
			break;
		}
		threads->all = more;
		more += threads->count;
		*more = (struct loose){ .traced.instruction = instruction };
		result = loosen_thread(more, thread);
		instruction = more->traced.instruction;
		threads->count += !result;
	}
	(void)closedir(directory);
	if (result)
		tie(threads);
	return result;
}

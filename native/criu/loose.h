/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Stops the kernel from writing to a thread's memory at its exit or exec, when a keeper shares that
 * memory.
 */
#ifndef SSI_LOOSE_H
#define SSI_LOOSE_H

#include <stdint.h>
#include <sys/types.h>

#include "traced.h"

/* A thread, and the addresses at which the kernel tells other threads of its exit or exec. */
struct loose {
	struct traced traced;
	uint64_t word, robust;
};

struct looses {
	struct loose *all;
	size_t count;
};

#pragma GCC visibility push(hidden)
/* The process runs on after all. */
void tie(struct looses *threads);
/* Has the end of a process's threads change nothing in the memory that is kept. Returns 0, or a negative errno. */
int loosen(pid_t pid, struct looses *threads);
#pragma GCC visibility pop

#endif

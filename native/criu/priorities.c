/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "priorities.h"

#include <stdlib.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "move.h"

struct loan {
	pid_t thread;
	int nice; /* the thread's own */
};

static struct loan *loans;
static size_t count;

static struct loan *find_loan(pid_t thread)
{
	for (size_t i = 0; i < count; i++)
		if (loans[i].thread == thread)
			return &loans[i];
	return NULL;
}

int getpriority(__priority_which_t which, id_t who)
{
	const struct loan *loan = which == PRIO_PROCESS ? find_loan((pid_t)who) : NULL;
	const long value = syscall(SYS_getpriority, which, who);

	/* The system call counts from 40 down to 1. */
	return value < 0 ? -1 : loan ? loan->nice : PRIO_MAX - (int)value;
}

void lend_priority(pid_t thread)
{
	struct loan *more = find_loan(thread) ? NULL : reallocarray(loans, count + 1, sizeof(*loans));

	if (!more)
		return;
	loans = more;
	loans[count] = (struct loan){ thread, getpriority(PRIO_PROCESS, (id_t)thread) };
	if (loans[count].nice > MOVE_NICE && !setpriority(PRIO_PROCESS, (id_t)thread, MOVE_NICE))
		count++;
}

void return_priority(pid_t thread)
{
	struct loan *loan = find_loan(thread);

	if (!loan)
		return;
	(void)setpriority(PRIO_PROCESS, (id_t)thread, loan->nice);
	*loan = loans[--count];
}

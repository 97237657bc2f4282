/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "priorities.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/resource.h>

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

int find_own_nice(pid_t thread, int *nice)
{
	const struct loan *loan = find_loan(thread);

	if (!loan)
		return -ENOTSUP;
	*nice = loan->nice;
	return 0;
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

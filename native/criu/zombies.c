/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "zombies.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/prctl.h>

#include "proc.h"
#include "../bin/mirror.h"

#define ZOMBIES REAL_PROC "/self/fd/3/zombies.img"

static struct zombie {
	pid_t pid;
	int status;
	uid_t users[3];
	gid_t groups[3];
} * zombies;
static size_t zombie_count;

bool load_zombies(void)
{
	FCLOSED FILE *list = fopen(ZOMBIES, "re");
	struct zombie one;

	while (list && fscanf(list, "%d %d %u %u %u %u %u %u", &one.pid, &one.status, &one.users[0], &one.users[1],
			      &one.users[2], &one.groups[0], &one.groups[1], &one.groups[2]) == 8) {
		struct zombie *more = reallocarray(zombies, zombie_count + 1, sizeof(*zombies));

		if (!more)
			return false;
		zombies = more;
		zombies[zombie_count++] = one;
	}
	return true;
}

int end_zombie(void)
{
	for (size_t i = 0; i < zombie_count; i++) {
		const struct zombie *one = &zombies[i];

		if (one->pid != getpid())
			continue;
		if (setresgid(one->groups[0], one->groups[1], one->groups[2]) ||
		    setresuid(one->users[0], one->users[1], one->users[2]))
			perror("cannot set the IDs of a zombie");
		(void)prctl(PR_SET_DUMPABLE, 0UL, 0UL, 0UL, 0UL);
		end_as(one->status);
	}
	return -ENOTSUP;
}

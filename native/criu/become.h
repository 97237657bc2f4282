/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Turns a traced process into a ghost with the same PID, parent, group and session. The ghost
 * itself closes the descriptors that do not stay.
 */
#ifndef SSI_BECOME_H
#define SSI_BECOME_H

#include <sys/types.h>

#include "client.h"

struct ghost {
	char *words[GHOST_ARGS]; /* the ghost's arguments, up to a NULL */
	char *variable;		 /* the only environment variable: SSI_KEPT=FD,...;SIGNAL,... */
};

#pragma GCC visibility push(hidden)
/* Returns 0, or a negative errno. */
int become(pid_t pid, const struct ghost *ghost);
#pragma GCC visibility pop

#endif

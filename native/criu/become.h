/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Turns a traced process into a ghost with the same PID, parent, group and session. The ghost
 * itself closes the descriptors that do not stay.
 */
#ifndef SSI_BECOME_H
#define SSI_BECOME_H

#include <sys/types.h>

#pragma GCC visibility push(hidden)
/* `program` is the ghost, or leads to it, and `words` are its arguments, up to a NULL. `variable` is the only
 * environment variable: SSI_KEPT=FD,...;SIGNAL,... Returns 0, or a negative errno. */
int become(pid_t pid, const char *program, char *const *words, const char *variable);
#pragma GCC visibility pop

#endif

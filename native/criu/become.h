/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Turns a traced process into a ghost with the same PID, parent, group and session. The ghost
 * itself closes the descriptors that do not stay.
 */
#ifndef SSI_BECOME_H
#define SSI_BECOME_H

#include <sys/types.h>

#pragma GCC visibility push(hidden)
/* `words` are the ghost's arguments, up to a NULL. `variable` is the only environment variable:
 * SSI_KEPT=FD,...;SIGNAL,... Returns 0, or a negative errno. */
int become(pid_t pid, char *const *words, const char *variable);
#pragma GCC visibility pop

#endif

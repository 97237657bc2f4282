/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Turns a task whose restore has failed back into the ghost or parent proxy that it was (inplace.h). */
#ifndef SSI_RECOVERY_H
#define SSI_RECOVERY_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
/* Makes a crash of the task count like any other failure. */
void catch_faults(void);
/* Turns a restored process, which CRIU still holds, back into its ghost. Returns false if it is still held. */
bool turn_back(pid_t pid);
/* Gives a task that has just reported a failure the time to recover. */
CR_PLUGIN_HOOK__SPARE_TASK_t await_recovery;
#pragma GCC visibility pop

#endif

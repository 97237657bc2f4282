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
/* Lets a ghost return after a failure in the last phase. A parent proxy cannot, because it would keep the process's
 * limits. */
CR_PLUGIN_HOOK__RECOVERY_COMMAND_t describe_recovery;
#pragma GCC visibility pop

#endif

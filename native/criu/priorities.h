/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Raises the priority of dumped threads, which run CRIU's code. With its own nice value, a thread of low priority would
 * stay frozen for minutes on a busy node. The thread therefore has MOVE_NICE until CRIU detaches, while the images
 * get the thread's own value.
 */
#ifndef SSI_PRIORITIES_H
#define SSI_PRIORITIES_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
CR_PLUGIN_HOOK__THREAD_NICE_t find_own_nice;
void lend_priority(pid_t thread);
/* Does nothing for a thread that has its own value. */
void return_priority(pid_t thread);
#pragma GCC visibility pop

#endif

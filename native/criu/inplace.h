/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Turns the process that was started as CRIU into the restored process, while a new process continues as CRIU. The task
 * thus keeps its parent, group and session: those of a parent proxy's child for an arriving process, or those of the
 * ghost in a return migration. The task also forks a child proxy for each child on another node.
 */
#ifndef SSI_INPLACE_H
#define SSI_INPLACE_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
CR_PLUGIN_HOOK__FORK_IN_PLACE_t change_roles;
CR_PLUGIN_HOOK__AGE_OF_CLOCKS_t find_age_of_clocks;
/* Drops pending SIGCHLDs, which CRIU's restorer takes for a failure. ssid adds a signal for children that have exited.
 */
void forget_child_signals(void);
#pragma GCC visibility pop

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Follows each thread from its freeze to its release, whether the process migrates or stays. The thread continues its
 * system call (waits.h, cuts.h), and runs CRIU's code at CRIU's priority (priorities.h).
 */
#ifndef SSI_THREADS_H
#define SSI_THREADS_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
CR_PLUGIN_HOOK__INTERRUPT_THREAD_t on_interrupt;
CR_PLUGIN_HOOK__AWAIT_THREAD_t on_wait;
CR_PLUGIN_HOOK__PREPARE_THREAD_t on_frozen;
CR_PLUGIN_HOOK__DETACH_THREAD_t on_detach;
#pragma GCC visibility pop

#endif

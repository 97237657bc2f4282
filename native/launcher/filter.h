/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The SSI filter selects the system calls that ssid sees before the kernel runs them.
 *
 * The filter holds calls that name a foreign process, by PID or descriptor; calls that name a
 * process group, whose members may be anywhere; calls that name a foreign System V IPC object,
 * by identifier or key; and sync and syncfs, which concern the caches of all nodes. A call that names
 * nothing foreign stays in the kernel, at no further cost.
 */
#ifndef SSI_FILTER_H
#define SSI_FILTER_H

#include <stdint.h>

enum {
	PID_BITS = 15,
	/* Only a fatal signal interrupts a call that ssid has taken; old headers lack the flag. */
	FILTER_WAIT_KILLABLE = 1 << 5,
};

/*
 * Installs the filter of a node whose PIDs are from `first` on, and whose IPC objects are of `range` (0: no
 * others are known); returns the listener, -1 with errno.
 *
 * The filter checks the PID argument of each listed call. The kernel handles 0 (the caller), this
 * node's PIDs, and the low PIDs that every node has. The filter still holds kill(0), which means
 * the caller's own group, and SIGSTOP, which a ghost of this node could not pass on. A
 * patched kernel also holds the calls on a ghost's limits and scheduling, and a tracer's attach.
 */
int filter_install(uint32_t first, uint32_t range);

#endif

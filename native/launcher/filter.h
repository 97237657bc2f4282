/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The seccomp filter that selects the system calls which ssid sees before the kernel runs them.
 *
 * The filter holds calls that refer to a remote process, by PID or descriptor; calls that refer to a process group,
 * whose members may be on any node; calls that refer to a remote System V IPC object, by identifier or key; and sync
 * and syncfs, which concern the caches of all nodes. All other calls stay in the kernel, at no further cost.
 */
#ifndef SSI_FILTER_H
#define SSI_FILTER_H

#include <stdint.h>

enum {
	/* Only a fatal signal interrupts a call that ssid has received; old headers lack the flag. */
	FILTER_WAIT_KILLABLE = 1 << 5,
};

/*
 * Installs the filter of a node whose PIDs start at `first`, and whose IPC objects are in `range` (0: no others are
 * known); returns the listener, -1 with errno.
 *
 * The filter checks the PID argument of each listed call. The kernel handles 0 (the caller), this node's PIDs, and the
 * low PIDs that every node has. The filter still holds kill(0), which means the caller's own group, and SIGSTOP, which
 * a ghost of this node could not pass on. A patched kernel also holds the calls on a ghost's limits and scheduling, and
 * a tracer's attach.
 */
int filter_install(uint32_t first, uint32_t range);

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * A part of controld.so: completes the waiters for POSIX locks that a joining dlm_controld receives.
 *
 * In version 4.3.0, receive_plocks_data() sets neither a waiter's lockspace nor its inode, but a cancel
 * compares both. The joiner alone would keep a cancelled request, and later grant it. So while such a
 * message is delivered, malloc() returns each block of a waiter's size with the two fields set.
 */
#define _GNU_SOURCE
#include "pace.h"

#include <dlfcn.h>
#include <linux/dlm_plock.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* From corosync's cpg.h. */
typedef void deliver_fn(uint64_t group, const void *name, uint32_t node, uint32_t pid, void *message, size_t length);
struct callbacks {
	int model;
	deliver_fn *deliver;
	void (*group_changed)(void), (*ring_changed)(void);
	unsigned int flags;
};

/* From dlm_controld: the beginning of a message with a file's locks, and struct lock_waiter. */
enum { PLOCKS_DATA = 9 };
struct file_head {
	uint16_t version[3], type;
	uint32_t nodes[2], lockspace, flags, data[4];
	uint64_t inode;
};
struct waiter {
	void *list[2];
	uint32_t flags;
	struct dlm_plock_info info;
};

void *__libc_malloc(size_t size);
int cpg_model_initialize(uint64_t *group, int model, const struct callbacks *callbacks, void *context);

static deliver_fn *deliver_to_daemon, *deliver_to_lockspace;
static _Thread_local struct file_head delivered __attribute__((tls_model("initial-exec")));

void *malloc(size_t size)
{
	struct waiter *const block = __libc_malloc(size);

	if (block && size == sizeof(*block) && delivered.type == PLOCKS_DATA) {
		block->info.fsid = delivered.lockspace;
		block->info.number = delivered.inode;
	}
	return block;
}

static void deliver(uint64_t group, const void *name, uint32_t node, uint32_t pid, void *message, size_t length)
{
	if (pace_receive(group, message, length))
		return;
	if (length >= sizeof(delivered))
		memcpy(&delivered, message, sizeof(delivered));
	deliver_to_lockspace(group, name, node, pid, message, length);
	delivered.type = 0;
}

/* The daemon's own group is the first. All lockspaces have the same callbacks, which corosync copies. */
int cpg_model_initialize(uint64_t *group, int model, const struct callbacks *callbacks, void *context)
{
	__typeof__(cpg_model_initialize) *next;
	struct callbacks ours = *callbacks;

	if (!deliver_to_daemon)
		deliver_to_daemon = callbacks->deliver;
	if (callbacks->deliver != deliver_to_daemon) {
		deliver_to_lockspace = callbacks->deliver;
		ours.deliver = deliver;
	}
	next = (__typeof__(next))dlsym(RTLD_NEXT, "cpg_model_initialize");
	return next(group, model, &ours, context);
}

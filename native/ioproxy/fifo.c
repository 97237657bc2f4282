/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Opens the FIFOs whose pipes are in this node's kernel for processes of other nodes.
 *
 * The I/O proxy is in the ramdisk's mount namespace, where an open gets the kernel's own pipe. It opens FIFOs by their
 * file handles.
 */
#include "ioproxy.h"

/* While both sides are open, open() does not block, and a new reader has seen a writer. */
static int open_standing(int root, const struct ssi_file_handle *name, int flags)
{
	const int both = open_name(root, name, O_RDWR | O_NONBLOCK);
	int fd;

	if (both < 0)
		return -1;
	fd = open_name(root, name, flags & ~O_NONBLOCK);
	close(both);
	return fd;
}

/* Opens the FIFO in a worker, as the open may block for ever. */
static struct outcome open_fifo(const struct call *call, int root, bool waits)
{
	struct ssi_file_handle name;
	int fd;

	(void)waits;
	memcpy(&name, call->data, sizeof(name));
	fd = call->head.flags & FLAG_STANDS ? open_standing(root, &name, (int)call->head.value) :
					      open_name(root, &name, (int)call->head.value);
	return (struct outcome){ .result = fd < 0 ? -errno : 0, .fd = fd };
}

static void take(struct call *call, int fd)
{
	struct end like = { .kind = KIND_FIFO, .owner = call->head.owner, .fd = fd };

	like.told = sizeof(struct ssi_file_handle);
	like.more = copy_of(call->data, like.told);
	answer(call, (int64_t)add_end(like)->number, NULL, 0);
}

static void attempt(struct call *call)
{
	struct ssi_file_handle name;

	if (call->head.operation != OPERATION_OPEN) {
		attempt_on(call, call->end->fd);
		return;
	}
	if (call->length == sizeof(name))
		memcpy(&name, call->data, sizeof(name));
	if (call->length != sizeof(name) || name.words > sizeof(name.handle) / sizeof(name.handle[0]))
		answer(call, -EINVAL, NULL, 0);
	else
		begin_worker(call, open_fifo, proxy_root);
}

const struct kind fifo_kind = { .attempt = attempt, .take = take };

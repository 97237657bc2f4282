/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Messages of message sockets (../lib/messages.h), which callers read and write in pieces.
 */
#include "porter.h"
#include "../lib/messages.h"

/* The partial messages of an end, received and to be sent. */
struct cut {
	struct buffer in, out;
	uint64_t given;			/* the call whose data is in `out` */
	size_t before;			/* bytes in `out` that came with earlier calls */
};

static struct cut *cut_of(struct end *end)
{
	if (!end->more)
		end->more = copy_of(&(struct cut){ 0 }, sizeof(struct cut));
	return end->more;
}

void forget_messages(struct end *end)
{
	struct cut *cut = end->more;

	if (!cut)
		return;
	clear(&cut->in);
	clear(&cut->out);
}

static void receive(struct call *call, struct cut *cut, int fd)
{
	size_t size = call->head.value;
	ssize_t got = 1;

	/* The rest of a message goes alone, so that the caller ends up with a whole message. */
	if (!length_of(&cut->in))
		while (got > 0 && length_of(&cut->in) < size)
			got = receive_message(&cut->in, fd);
	if (length_of(&cut->in)) {
		if (length_of(&cut->in) < size)
			size = length_of(&cut->in);
		answer(call, (int64_t)size, begin_of(&cut->in), size);
		consume(&cut->in, size);
	} else if (got < 0 && is_later()) {
		wait_for(call, fd, POLLIN | POLLMSG);
	} else {
		answer(call, got < 0 ? -errno : 0, NULL, 0);
	}
}

/* If a message stays unsent, the caller resends that message from its beginning. */
static void send_all(struct call *call, struct cut *cut, int fd)
{
	size_t size;

	if (cut->given != call->head.id) {
		if (call->head.value)
			clear(&cut->out);
		cut->given = call->head.id;
		cut->before = length_of(&cut->out);
		if (!append(&cut->out, call->data, call->length))
			abort();
	}
	while ((size = find_message(&cut->out))) {
		const size_t before = size < cut->before ? size : cut->before;

		const bool is_sent = send_message(&cut->out, fd) >= 0;

		if (!is_sent && is_later()) {
			wait_for(call, fd, POLLOUT);
			return;
		}
		if (!is_sent) {
			cut->given = 0;
			answer(call, -errno, NULL, 0);
			clear(&cut->out);
			return;
		}
		call->written += size - before;
		cut->before -= before;
	}
	cut->given = 0;
	answer(call, (int64_t)call->length, NULL, 0);
}

void attempt_message(struct call *call)
{
	struct cut *cut = cut_of(call->end);

	if (call->head.operation == OPERATION_READ)
		receive(call, cut, call->end->fd);
	else if (call->head.operation == OPERATION_WRITE)
		send_all(call, cut, call->end->fd);
	else
		attempt_on(call, call->end->fd);
}

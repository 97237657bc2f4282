/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Reads and writes message sockets (messages.h) for callers that transfer each message in pieces. */
#include "messages.h"

#include <sys/ioctl.h>

/* The partial messages of an end, received and to be sent. */
struct cut {
	struct buffer in, out;
	uint64_t given; /* the call whose data is in `out` */
	size_t before;	/* bytes in `out` that came with earlier calls */
};

short poll_messages(int fd)
{
	return poll_now(fd, POLLMSG | POLLPRI | POLLRDBAND | POLLWRBAND | POLLRDHUP);
}

size_t find_message(const struct buffer *buffer)
{
	uint32_t size;

	if (length_of(buffer) < MESSAGE_HEAD)
		return 0;
	memcpy(&size, begin_of(buffer), sizeof(size));
	return length_of(buffer) - MESSAGE_HEAD < size ? 0 : MESSAGE_HEAD + (size_t)size;
}

ssize_t receive_message(struct buffer *buffer, int fd)
{
	const short seen = poll_messages(fd);
	socklen_t room = sizeof(int);
	unsigned char *place;
	uint32_t size;
	ssize_t got;
	int most = 0;

	/* A peer that closed with unread data leaves an error, which precedes pending messages. */
	if (seen & POLLERR)
		(void)getsockopt(fd, SOL_SOCKET, SO_ERROR, &most, &room);
	if (!(seen & MESSAGES_WAIT)) {
		errno = EAGAIN;
		return seen & (MESSAGES_OVER | POLLRDHUP | POLLHUP | POLLNVAL) ? 0 : -1;
	}
	/* For SOCK_SEQPACKET, FIONREAD counts the bytes of all messages. */
	if (ioctl(fd, FIONREAD, &most))
		return -1;
	if (most > MESSAGE_MOST)
		most = MESSAGE_MOST;
	place = reserve_space(buffer, MESSAGE_HEAD + (size_t)most);
	if (!place) {
		errno = ENOMEM;
		return -1;
	}
	got = recv(fd, place + MESSAGE_HEAD, (size_t)most, MSG_DONTWAIT | MSG_TRUNC);
	if (got > most) {
		errno = EMSGSIZE;
		got = -1;
	}
	if (got < 0) {
		if (!length_of(buffer))
			clear(buffer);
		return -1;
	}
	size = (uint32_t)got;
	memcpy(place, &size, sizeof(size));
	buffer->end += MESSAGE_HEAD + size;
	return MESSAGE_HEAD + got;
}

ssize_t send_message(struct buffer *buffer, int fd)
{
	const size_t size = find_message(buffer), length = size - MESSAGE_HEAD;
	const unsigned char *data = begin_of(buffer) + MESSAGE_HEAD;
	const int more = (int)length;
	ssize_t sent;

	/* Check first: a send to a closed peer discards the messages not yet received. */
	if (poll_messages(fd) & MESSAGES_OVER) {
		errno = ECONNREFUSED;
		return -1;
	}
	sent = send(fd, data, length, MSG_DONTWAIT | MSG_NOSIGNAL);
	/* The original sender had a larger send buffer. */
	if (sent < 0 && errno == EMSGSIZE &&
	    (!setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &more, sizeof(more)) ||
	     !setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &more, sizeof(more))))
		sent = send(fd, data, length, MSG_DONTWAIT | MSG_NOSIGNAL);
	if (sent < 0)
		return -1;
	consume(buffer, size);
	return sent;
}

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

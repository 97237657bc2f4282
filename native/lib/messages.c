/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "messages.h"

#include <errno.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

short poll_messages(int fd)
{
	struct pollfd poller = {
		.fd = fd,
		.events = POLLMSG | POLLPRI | POLLRDBAND | POLLWRBAND | POLLRDHUP,
	};

	return poll(&poller, 1, 0) > 0 ? poller.revents : 0;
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

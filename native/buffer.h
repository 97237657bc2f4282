/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * A first-in, first-out buffer of bytes, with functions that receive and send the bytes.
 */
#ifndef SSI_BUFFER_H
#define SSI_BUFFER_H

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

struct buffer {
	unsigned char *data;
	size_t begin, end, room;
};

static inline size_t length_of(const struct buffer *buffer)
{
	return buffer->end - buffer->begin;
}

static inline const unsigned char *begin_of(const struct buffer *buffer)
{
	return buffer->data + buffer->begin;
}

/* Returns where `size` bytes may be put at the end; NULL without memory. */
static inline unsigned char *make_room(struct buffer *buffer, size_t size)
{
	const size_t length = length_of(buffer);

	if (buffer->room - buffer->end >= size && buffer->room)
		return buffer->data + buffer->end;
	if (length)
		memmove(buffer->data, buffer->data + buffer->begin, length);
	buffer->begin = 0;
	buffer->end = length;
	if (buffer->room - length < size) {
		unsigned char *data = realloc(buffer->data, length + size);

		if (!data)
			return NULL;
		buffer->data = data;
		buffer->room = length + size;
	}
	return buffer->data + length;
}

static inline void clear(struct buffer *buffer)
{
	free(buffer->data);
	*buffer = (struct buffer){ 0 };
}

/* The buffer may have been cleared meanwhile. */
static inline void consume(struct buffer *buffer, size_t size)
{
	buffer->begin += size < length_of(buffer) ? size : length_of(buffer);
	if (!length_of(buffer))
		clear(buffer);
}

static inline bool append(struct buffer *buffer, const void *data, size_t size)
{
	unsigned char *place = size ? make_room(buffer, size) : NULL;

	if (!place)
		return !size;
	memcpy(place, data, size);
	buffer->end += size;
	return true;
}

/* Whether the failed call is to be retried. */
static inline bool is_later(void)
{
	return errno == EAGAIN || errno == EINTR || errno == ENOBUFS;
}

/* Receives at most `size` bytes of a stream, without waiting; as recv(). */
static inline ssize_t receive_piece(struct buffer *buffer, int fd, size_t size)
{
	unsigned char *place = make_room(buffer, size);
	ssize_t got;

	if (!place) {
		errno = EAGAIN;
		return -1;
	}
	got = recv(fd, place, size, MSG_DONTWAIT);
	if (got > 0)
		buffer->end += (size_t)got;
	else if (!length_of(buffer))
		clear(buffer);
	return got;
}

/* Sends as many bytes as a stream takes without waiting; as send(). */
static inline ssize_t send_piece(struct buffer *buffer, int fd)
{
	const ssize_t sent = send(fd, begin_of(buffer), length_of(buffer), MSG_DONTWAIT | MSG_NOSIGNAL);

	if (sent > 0)
		consume(buffer, (size_t)sent);
	return sent;
}

#endif

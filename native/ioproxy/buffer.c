/* SPDX-License-Identifier: GPL-2.0-or-later */
#include "ioproxy.h"
#include "buffer.h"

unsigned char *reserve_space(struct buffer *buffer, size_t size)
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

void clear(struct buffer *buffer)
{
	free(buffer->data);
	*buffer = (struct buffer){ 0 };
}

void consume(struct buffer *buffer, size_t size)
{
	buffer->begin += size < length_of(buffer) ? size : length_of(buffer);
	if (!length_of(buffer))
		clear(buffer);
}

bool append(struct buffer *buffer, const void *data, size_t size)
{
	unsigned char *place = size ? reserve_space(buffer, size) : NULL;

	if (!place)
		return !size;
	memcpy(place, data, size);
	buffer->end += size;
	return true;
}

bool is_later(void)
{
	return errno == EAGAIN || errno == EINTR || errno == ENOBUFS;
}

ssize_t receive_piece(struct buffer *buffer, int fd, size_t size)
{
	unsigned char *place = reserve_space(buffer, size);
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

ssize_t send_piece(struct buffer *buffer, int fd)
{
	const ssize_t sent = send(fd, begin_of(buffer), length_of(buffer), MSG_DONTWAIT | MSG_NOSIGNAL);

	if (sent > 0)
		consume(buffer, (size_t)sent);
	return sent;
}

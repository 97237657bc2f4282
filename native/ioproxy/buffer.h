/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * A first-in, first-out buffer of bytes, with functions that receive and send the bytes.
 */
#ifndef SSI_BUFFER_H
#define SSI_BUFFER_H

#include <stdbool.h>
#include <sys/types.h>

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
unsigned char *reserve_space(struct buffer *buffer, size_t size);
void clear(struct buffer *buffer);
/* The buffer may have been cleared meanwhile. */
void consume(struct buffer *buffer, size_t size);
bool append(struct buffer *buffer, const void *data, size_t size);
/* Whether the failed call is to be retried. */
bool is_later(void);
/* Receives at most `size` bytes of a stream, without waiting; as recv(). */
ssize_t receive_piece(struct buffer *buffer, int fd, size_t size);
/* Sends as many bytes as a stream accepts without waiting; as send(). */
ssize_t send_piece(struct buffer *buffer, int fd);

#endif

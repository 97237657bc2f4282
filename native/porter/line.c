/* SPDX-License-Identifier: GPL-2.0-or-later */
#include "line.h"

#include <sys/uio.h>

enum { LINE_PIECE = 64 * 1024 }; /* the least room for one read */

void line_drop(struct line *line)
{
	line->fd = close_one(line->fd);
	clear(&line->in);
	clear(&line->out);
}

void line_flush(struct line *line)
{
	while (length_of(&line->out) && send_piece(&line->out, line->fd) >= 0)
		;
}

void line_add(struct line *line, const struct frame *head, const void *data, size_t sent)
{
	const size_t of_head = sent < sizeof(*head) ? sent : sizeof(*head), of_data = sent - of_head;

	if (!append(&line->out, (const char *)head + of_head, sizeof(*head) - of_head) ||
	    (head->length && !append(&line->out, (const char *)data + of_data, head->length - of_data)))
		abort();
}

void line_send(struct line *line, const struct frame *head, const void *data)
{
	const size_t before = length_of(&line->out);
	struct iovec parts[] = {
		{ .iov_base = line->out.data + line->out.begin, .iov_len = before },
		{ .iov_base = (void *)(uintptr_t)head, .iov_len = sizeof(*head) },
		{ .iov_base = (void *)(uintptr_t)data, .iov_len = head->length },
	};
	const struct msghdr message = { .msg_iov = parts, .msg_iovlen = 3 };
	const ssize_t sent = sendmsg(line->fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
	const size_t gone = sent < 0 ? 0 : (size_t)sent;

	consume(&line->out, gone < before ? gone : before);
	if (gone < before + sizeof(*head) + head->length)
		line_add(line, head, data, gone < before ? 0 : gone - before);
}

/* Returns room for the next read. The buffer takes several pieces of the largest frame before its
 * contents have to move. */
static unsigned char *line_room(struct line *line, size_t *size)
{
	struct buffer *in = &line->in;

	if (!in->data) {
		in->room = 2 * (sizeof(struct frame) + FRAME_MOST_DATA);
		in->data = malloc(in->room);
		if (!in->data)
			abort();
	}
	if (in->room - in->end < LINE_PIECE) {
		memmove(in->data, in->data + in->begin, length_of(in));
		in->end -= in->begin;
		in->begin = 0;
	}
	*size = in->room - in->end;
	return in->data + in->end;
}

bool line_receive(struct line *line, short events, void *whose,
		  bool (*take)(void *whose, const struct frame *head, const unsigned char *data))
{
	struct frame head;
	unsigned char *place;
	size_t size;
	ssize_t got;

	if (line->fd >= 0 && events & POLLOUT)
		line_flush(line);
	if (line->fd < 0 || !(events & ~POLLOUT))
		return true;
	place = line_room(line, &size);
	got = recv(line->fd, place, size, MSG_DONTWAIT);
	if (got < 0 && is_later())
		return true;
	if (got <= 0)
		return false;
	line->in.end += (size_t)got;
	while (length_of(&line->in) >= sizeof(head)) {
		memcpy(&head, begin_of(&line->in), sizeof(head));
		if (head.length > FRAME_MOST_DATA)
			return false;
		if (length_of(&line->in) < sizeof(head) + head.length)
			break;
		if (!take(whose, &head, begin_of(&line->in) + sizeof(head)))
			return false;
		line->in.begin += sizeof(head) + head.length;
	}
	if (!length_of(&line->in))
		line->in.begin = line->in.end = 0;
	return true;
}

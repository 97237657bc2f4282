/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * A line: a stream that carries frames both ways. Unsent bytes wait in `out`.
 */
#ifndef SSI_LINE_H
#define SSI_LINE_H

#include "porter.h"
#include "../lib/buffer.h"

struct line {
	int fd; /* -1: not connected */
	struct buffer in, out;
};

void line_drop(struct line *line);
/* Ignores errors: line_receive() detects a broken line. */
void line_flush(struct line *line);
/* Adds a frame of which the first `sent` bytes have gone. */
void line_add(struct line *line, const struct frame *head, const void *data, size_t sent);
void line_send(struct line *line, const struct frame *head, const void *data);
/* Handles the events of poll(), and calls `take` with each frame; false if the line has ended. */
bool line_receive(struct line *line, short events, void *whose,
		  bool (*take)(void *whose, const struct frame *head, const unsigned char *data));

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * ssid's orders to checkpoint and restart, in frames of kind ORDER. The programs answer with a
 * REPORT of four bytes: 0 or an errno. ssi.node.applets.saved is the same in Python.
 */
#ifndef SSI_SAVED_H
#define SSI_SAVED_H

#include <stdio.h>

#include "local.h"

#define SAVED_OPEN "open "	/* and a path: begin to write, or to read, that file */
#define SAVED_KEEP "keep"	/* the file is complete */
#define SAVED_START "start "	/* and a PID and a move: make the child to restore into */

enum { SAVED_FAILED = 1, SAVED_UNAVAILABLE = 69, SAVED_GOES_ON = -1 };

static inline int saved_report(int connection, int failure)
{
	const uint32_t number = htole32((uint32_t)failure);

	return local_send_frame(connection, LOCAL_REPORT, &number, sizeof(number));
}

/* Sends the request; returns the connection, or prints an error, sets *status and returns -1. */
static inline int saved_open(const char *name, char **argv, struct local_frame *first, int *status)
{
	const struct local_patience patience = local_patience_begin();
	char *const none[] = { NULL };
	size_t size = 0;
	char *request = local_request(argv, none, "", 0, &size);
	const int connection = request ? local_open(request, size, first, &patience) : -1;

	if (connection < 0) {
		*status = !request || errno == ENOSYS ? SAVED_FAILED : SAVED_UNAVAILABLE;
		(void)dprintf(STDERR_FILENO, "%s: %s\n", name,
			      request && errno == ENOSYS ? "this is no node of a cluster" : strerror(errno));
	}
	return connection;
}

/* Takes a frame that concerns no file; returns the exit status, SAVED_GOES_ON before the end. */
static inline int saved_take(const struct local_frame *frame)
{
	switch (frame->kind) {
	case LOCAL_STDOUT:
		return write(STDOUT_FILENO, frame->data, frame->length) < 0 ? SAVED_FAILED : SAVED_GOES_ON;
	case LOCAL_STDERR:
		(void)!write(STDERR_FILENO, frame->data, frame->length);
		return SAVED_GOES_ON;
	case LOCAL_END:
		return frame->length ? frame->data[0] : SAVED_UNAVAILABLE;
	case LOCAL_ACCEPTED:
	case LOCAL_CREDIT:
	case LOCAL_ORDER:
	default:
		return SAVED_GOES_ON;
	}
}

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "saved.h"

#include <endian.h>
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

int saved_report(int connection, int failure)
{
	const uint32_t number = htole32((uint32_t)failure);

	return local_send_frame(connection, LOCAL_REPORT, &number, sizeof(number));
}

int saved_open(const char *name, char **argv, struct local_frame *first, int *status)
{
	char *const none[] = { NULL };
	size_t size = 0;
	char *request = local_request(argv, none, "", 0, &size);
	const int connection = request ? local_open(request, size, first, local_deadline()) : -1;

	if (connection < 0) {
		*status = !request || errno == ENOSYS ? SAVED_FAILED : SAVED_UNAVAILABLE;
		(void)dprintf(STDERR_FILENO, "%s: %s\n", name,
			      request && errno == ENOSYS ? "this is no node of a cluster" : strerror(errno));
	}
	return connection;
}

int saved_take(const struct local_frame *frame)
{
	switch (frame->kind) {
	case LOCAL_STDOUT:
		return write(STDOUT_FILENO, frame->data, frame->length) < 0 ? SAVED_FAILED : SAVED_CONTINUES;
	case LOCAL_STDERR:
		(void)!write(STDERR_FILENO, frame->data, frame->length);
		return SAVED_CONTINUES;
	case LOCAL_END:
		return frame->length ? frame->data[0] : SAVED_UNAVAILABLE;
	default:
		return SAVED_CONTINUES;
	}
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Variables whose descriptor or stream, if they have one, is closed at the end of their block. */
#ifndef SSI_CLOSED_H
#define SSI_CLOSED_H

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define CLOSED __attribute__((cleanup(close_descriptor)))
#define FCLOSED __attribute__((cleanup(close_stream)))

/* Leaves errno as it is. */
static inline void close_descriptor(const int *fd)
{
	const int before = errno;

	if (*fd >= 0)
		(void)close(*fd);
	errno = before;
}

static inline void close_stream(FILE **stream)
{
	if (*stream)
		(void)fclose(*stream);
}

#endif

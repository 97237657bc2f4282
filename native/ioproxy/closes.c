/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Saves the closes of ghosts' descriptors in a mapped file until ssid has recorded them.
 *
 * The I/O proxy answers such a close immediately, so the kernel does not repeat it to the next I/O proxy. If the close
 * were lost, the ghost would keep its descriptor for ever, and a pipe's reader would never see the end of the file.
 */
#include "requests.h"

#define CLOSES "/run/ssi/porter.closes"

enum { MOST_CLOSES = 16384 };

static struct saved_close *closes;

struct saved_close *save_close(uint64_t unique, uint64_t handle)
{
	for (struct saved_close *one = closes; one < closes + MOST_CLOSES; one++) {
		if (one->unique)
			continue;
		one->handle = handle;
		one->unique = unique;
		return one;
	}
	return NULL;
}

void load_closes(void (*report)(struct saved_close *))
{
	closes = map_file(CLOSES, MOST_CLOSES * sizeof(*closes));
	for (struct saved_close *one = closes; one < closes + MOST_CLOSES; one++)
		if (one->unique)
			report(one);
}

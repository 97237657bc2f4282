/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Where CRIU puts the mappings of a process together, before each has its own place.
 *
 * CRIU moves each mapping to its place, and has the kernel report missing pages there to the pager
 * (pager.c). With a mapping that is at its place already, by chance, CRIU does neither (vma_remap
 * in criu/pie/restorer.c): such a mapping would be all zeros. So the mappings are put together
 * where the process misses no pages.
 */
#ifndef SSI_PLACES_H
#define SSI_PLACES_H

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

#include "pages.h"

/* Beside the images: which pages follow later (src/ssi/node/migration/pagers.py). */
#define MISSING "/run/ssi/proc/self/fd/3/missing"

/* How many places are looked at, at most. */
enum { PLACES = 100 };

/* Where pages follow later. */
static struct region *missing;
static size_t missing_count;

/* Returns false if the list of missing pages cannot be read. */
static bool find_missing(void)
{
	const int list = open(MISSING, O_RDONLY | O_CLOEXEC);
	struct stat status;
	bool is_read;

	/* The list exists only if a pager fetches pages. */
	if (list < 0)
		return errno == ENOENT;
	is_read = !fstat(list, &status) && (missing = malloc((size_t)status.st_size + 1)) &&
		read(list, missing, (size_t)status.st_size) == status.st_size;
	if (is_read)
		missing_count = (size_t)status.st_size / sizeof(*missing);
	(void)close(list);
	return is_read;
}

static bool misses_pages(const void *start, size_t size)
{
	const uint64_t from = (uintptr_t)start, to = from + size;

	for (size_t i = 0; i < missing_count; i++)
		if (missing[i].start < to && from < missing[i].start + missing[i].pages * PAGE)
			return true;
	return false;
}

static void *next_mmap(void *wish, size_t size, int access, int flags, int fd, off_t offset)
{
	return (void *)syscall(SYS_mmap, wish, size, access, flags, fd, offset); // NOLINT
}

/* Returns room for the mappings where nothing is missing. */
static void *reserve(size_t size, int tries)
{
	void *place = next_mmap(NULL, size, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0), *other;

	if (place == MAP_FAILED || !misses_pages(place, size))
		return place;
	/* While this place is taken, the kernel finds another place. */
	other = tries ? reserve(size, tries - 1) : MAP_FAILED;
	(void)munmap(place, size);
	return other;
}

#endif

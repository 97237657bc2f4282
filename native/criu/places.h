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

#include <stdbool.h>
#include <sys/types.h>

/* How many places are looked at, at most. */
enum { PLACES = 100 };

#pragma GCC visibility push(hidden)
/* Returns false if the list of missing pages cannot be read. */
bool find_missing(void);
void *next_mmap(void *hint, size_t size, int access, int flags, int fd, off_t offset);
/* Returns room for the mappings where nothing is missing. */
void *reserve(size_t size, int tries);
#pragma GCC visibility pop

#endif

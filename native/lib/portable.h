/* SPDX-License-Identifier: LGPL-2.1-or-later */
/* Calls for the libraries that any C library loads: stat() is no symbol of glibc before 2.33, and
 * clock_gettime() none before 2.17. */
#ifndef PORTABLE_H
#define PORTABLE_H

#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static inline int portable_stat(const char *path, struct stat *status)
{
	return (int)syscall(SYS_stat, path, status);
}

static inline void portable_clock(struct timespec *now)
{
	(void)syscall(SYS_clock_gettime, CLOCK_MONOTONIC, now);
}

#endif

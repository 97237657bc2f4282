/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "mounts.h"

#include <errno.h>
#include <string.h>
#include <sys/stat.h>

#include "proc.h"

int ignore_devices(const char *place, const char *type, const char *source)
{
	return !strcmp(place, "/dev") && !strcmp(type, "fuse") && !strcmp(source, "devfs") ? 0 : -ENOTSUP;
}

/* Returns the ID of a file's mount, or -1. */
static int find_mount(const char *path)
{
	CLOSED const int fd = open(path, O_RDONLY | O_CLOEXEC);
	struct statx found;

	return fd < 0 || statx(fd, "", AT_EMPTY_PATH, STATX_MNT_ID, &found) ? -1 : (int)found.stx_mnt_id;
}

int resolve_proc(int id)
{
	return id == find_mount("/proc/version") ? find_mount(REAL_PROC) : -ENOTSUP;
}

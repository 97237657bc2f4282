/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Access to a process in the kernel's own /proc, which shows the process itself and no ghost yet.
 */
#ifndef SSI_PROC_H
#define SSI_PROC_H

#include <fcntl.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>

#define REAL_PROC "/run/ssi/proc"

enum { PROC_PATH = 64, PROC_LINE = 4200 };

/* A mapping of a process: addresses, permissions, the inode and the beginning of the name. */
struct mapping {
	uint64_t start, end, inode;
	char access[5], name[16];
};

static inline int open_proc(pid_t pid, const char *name, int flags)
{
	char path[PROC_PATH];

	(void)snprintf(path, sizeof(path), REAL_PROC "/%d/%s", pid, name);
	return open(path, flags | O_CLOEXEC);
}

/* NULL for a process that is gone. */
static inline FILE *read_proc(pid_t pid, const char *name)
{
	const int file = open_proc(pid, name, O_RDONLY);

	return file < 0 ? NULL : fdopen(file, "r");
}

/* Reads the next line of a process's "maps"; closes them, and returns false, behind the last or if `is_found`. */
static inline bool next_mapping(FILE *maps, struct mapping *one, bool is_found)
{
	char line[PROC_LINE];

	while (maps && !is_found && fgets(line, sizeof(line), maps)) {
		one->name[0] = 0;
		if (sscanf(line, "%" SCNx64 "-%" SCNx64 " %4s %*x %*x:%*x %" SCNu64 " %15s", &one->start, &one->end,
			   one->access, &one->inode, one->name) >= 4)
			return true;
	}
	if (maps)
		(void)fclose(maps);
	return false;
}

/* Makes a process the last to be killed if memory is short, because a moved process depends on this
 * process. Each process with the same memory is spared as well. */
static inline void spare(pid_t pid)
{
	const int file = open_proc(pid, "oom_score_adj", O_WRONLY);

	if (file >= 0) {
		(void)!write(file, "-1000", 5);
		(void)close(file);
	}
}

#endif

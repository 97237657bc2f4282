/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "proc.h"

#include <fcntl.h>
#include <inttypes.h>
#include <string.h>
#include <unistd.h>

enum { PROC_PATH = 64, PROC_LINE = 4200 };

int open_proc(pid_t pid, const char *name, int flags)
{
	char path[PROC_PATH];

	(void)snprintf(path, sizeof(path), REAL_PROC "/%d/%s", pid, name);
	return open(path, flags | O_CLOEXEC);
}

FILE *read_proc(pid_t pid, const char *name)
{
	const int file = open_proc(pid, name, O_RDONLY);

	return file < 0 ? NULL : fdopen(file, "r");
}

bool next_mapping(FILE *maps, struct mapping *one)
{
	char line[PROC_LINE];

	while (maps && fgets(line, sizeof(line), maps)) {
		one->name[0] = 0;
		if (sscanf(line, "%" SCNx64 "-%" SCNx64 " %4s %*x %*x:%*x %" SCNu64 " %15s", &one->start, &one->end,
			   one->access, &one->inode, one->name) >= 4)
			return true;
	}
	return false;
}

void spare(pid_t pid)
{
	CLOSED const int file = open_proc(pid, "oom_score_adj", O_WRONLY);

	if (file >= 0)
		(void)!write(file, "-1000", 5);
}

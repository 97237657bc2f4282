/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "bypass.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "move.h"
#include "pages.h"
#include "pagesource.h"
#include "proc.h"
#include "transfer.h"

enum { MAPPINGS = 4096, LARGE = 1 << 20, STATUS_LINE = 256 };

/* The connection is -1 if CRIU sends all pages. */
static struct {
	int connection, file, follow, failure;
} bypass = { .connection = -1 };

/* The large, private, anonymous mappings of the process. */
static struct mapping mappings[MAPPINGS];
static size_t mapping_count;

/* With --lazy-pages, CRIU serves pages until its connection ends, so it gets one that has ended already. */
static bool give_ended_connection(int line)
{
	int pair[2];
	bool is_given;

	if (socketpair(AF_UNIX, SOCK_STREAM, 0, pair))
		return false;
	is_given = dup2(pair[0], line) >= 0;
	(void)close(pair[0]);
	(void)close(pair[1]);
	return is_given;
}

bool share_connection(int connection, int line)
{
	const char *words = getenv(MOVE_PAGES);

	if (!words)
		return dup2(connection, line) >= 0 && !close(connection);
	if (sscanf(words, MOVE_PAGES_WORDS, &bypass.file, &bypass.follow) != 2)
		return false;
	bypass.connection = connection;
	return bypass.follow ? give_ended_connection(line) : dup2(connection, line) >= 0;
}

static bool is_locked(pid_t pid)
{
	FCLOSED FILE *status = read_proc(pid, "status");
	char line[STATUS_LINE];
	unsigned long size = 0;

	while (status && fgets(line, sizeof(line), status))
		if (sscanf(line, "VmLck: %lu", &size) == 1)
			break;
	return size > 0;
}

static void find_mappings(pid_t pid)
{
	/* CRIU puts locked memory in place by itself. */
	FCLOSED FILE *maps = is_locked(pid) ? NULL : read_proc(pid, "maps");
	struct mapping one;

	while (mapping_count < MAPPINGS && next_mapping(maps, &one))
		if (one.end - one.start >= LARGE && one.access[3] == 'p' && !one.inode &&
		    (!one.name[0] || !strcmp(one.name, "[heap]") || !strncmp(one.name, "[anon:", 6)))
			mappings[mapping_count++] = one;
}

static bool is_in_large_mapping(uint64_t start, uint64_t end)
{
	for (size_t i = 0; i < mapping_count; i++)
		if (start >= mappings[i].start && end <= mappings[i].end)
			return true;
	return false;
}

int take_pages(pid_t pid, uint64_t start, uint64_t end)
{
	static bool are_known;
	const struct region one = { start, (end - start) / PAGE };

	if (bypass.connection < 0)
		return -ENOTSUP;
	if (!are_known)
		find_mappings(pid);
	are_known = true;
	if (!is_in_large_mapping(start, end))
		return -ENOTSUP;
	if (write(bypass.file, &one, sizeof(one)) == sizeof(one))
		return 0;
	/* CRIU overlooks a failure in the middle of a mapping. */
	bypass.failure = -ENOSPC;
	return -1;
}

int send_or_hold_pages(pid_t pid)
{
	pid_t keeper;
	int failure;

	if (bypass.connection < 0 || bypass.failure)
		return bypass.failure;
	if (!bypass.follow)
		return send_memory(bypass.connection, bypass.file, pid);
	keeper = keep_memory(pid);
	if (keeper < 0)
		return keeper;
	failure = serve(bypass.connection, pid, keeper);
	return failure ? failure : keeper;
}

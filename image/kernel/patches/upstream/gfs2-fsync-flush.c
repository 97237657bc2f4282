/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Each fdatasync or syncfs after an overwrite flushes the disk's cache. Run in GFS2 on a whole disk with a cache. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { ROUNDS = 50, FLUSHES = 16 /* a field of the disk's statistics */ };

static long count_flushes(dev_t disk)
{
	char path[64];
	long count = 0;
	FILE *fields;

	snprintf(path, sizeof(path), "/sys/dev/block/%u:%u/stat", major(disk), minor(disk));
	fields = fopen(path, "r");
	for (int i = 0; i < FLUSHES; i++)
		if (!fields || fscanf(fields, "%ld", &count) != 1)
			err(1, "%s", path);
	fclose(fields);
	return count;
}

static void check(const char *name, int (*call)(int), int flags)
{
	static _Alignas(4096) char data[8192];
	const int fd = open("overwritten", O_CREAT | O_WRONLY | flags, 0600);
	struct stat file;
	long count;

	if (fstat(fd, &file))
		err(1, "open");
	count = count_flushes(file.st_dev);
	for (int i = 0; i < ROUNDS; i++)
		if (pwrite(fd, data, sizeof(data), 0) < 0 || call(fd))
			err(1, "write");
	count = count_flushes(file.st_dev) - count;
	if (count < ROUNDS)
		errx(1, "%ld flushes for %d calls of %s", count, ROUNDS, name);
}

int main(void)
{
	check("fdatasync", fdatasync, 0);
	check("syncfs", syncfs, O_DIRECT);
	puts("ok");
	return 0;
}

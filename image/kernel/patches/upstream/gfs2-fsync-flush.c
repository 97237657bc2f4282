/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Each fdatasync of overwritten data flushes the disk's cache. Run in GFS2 on a whole disk with a cache. */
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

int main(void)
{
	static char data[8192];
	const int fd = open("overwritten", O_CREAT | O_WRONLY, 0600);
	struct stat file;
	long count;

	if (fstat(fd, &file))
		err(1, "open");
	count = count_flushes(file.st_dev);
	for (int i = 0; i < ROUNDS; i++)
		if (pwrite(fd, data, sizeof(data), 0) < 0 || fdatasync(fd))
			err(1, "write");
	count = count_flushes(file.st_dev) - count;
	if (count < ROUNDS)
		errx(1, "%ld flushes for %d calls", count, ROUNDS);
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * No appended byte is lost. Run on two nodes at once, in one empty directory of GFS2,
 * with the arguments "a" and "b".
 */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

int main(int argc, char **argv)
{
	int fd = open("log", O_WRONLY | O_CREAT | O_APPEND, 0600);
	FILE *log = fopen("log", "r");
	long missing = 0;

	if (argc != 2 || !log)
		errx(2, "give a letter, in a writable directory");
	for (time_t end = time(NULL) + 4; time(NULL) < end; missing++)
		if (write(fd, argv[1], 1) != 1)
			err(2, "write");
	for (int byte; (byte = getc(log)) != EOF;)
		missing -= byte == *argv[1];
	if (missing)
		errx(1, "%ld bytes were overwritten", missing);
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A read of a directory fails with EISDIR. Run in a directory of GFS2. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

int main(void)
{
	char byte;

	if (read(open(".", O_RDONLY), &byte, 1) >= 0 || errno != EISDIR)
		err(1, "read");
	puts("ok");
	return 0;
}

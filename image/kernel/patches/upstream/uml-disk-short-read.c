/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A disk's last sector ends in zeros. Boot with ubda=FILE, where FILE has the three bytes "abc". */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

int main(void)
{
	char sector[512], right[512] = "abc";

	if (mknod("ubda", S_IFBLK | 0600, makedev(98, 0)) ||
	    read(open("ubda", O_RDONLY), sector, sizeof(sector)) != sizeof(sector))
		err(2, "ubda");
	if (memcmp(sector, right, sizeof(right)))
		errx(1, "the sector begins with %.12s", sector);
	puts("ok");
	return 0;
}

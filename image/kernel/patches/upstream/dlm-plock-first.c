/* SPDX-License-Identifier: GPL-2.0-or-later */
/* F_GETLK reports the lowest lock. Run in a directory of GFS2 with lock_dlm. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

int main(void)
{
	struct flock high = { .l_type = F_WRLCK, .l_start = 20, .l_len = 1 };
	struct flock low = { .l_type = F_WRLCK, .l_start = 10, .l_len = 1 };
	struct flock found = { .l_type = F_WRLCK };
	int fd = open("lock", O_RDWR | O_CREAT, 0600);

	if (unlink("lock") || fcntl(fd, F_OFD_SETLK, &high) || fcntl(fd, F_OFD_SETLK, &low) ||
	    fcntl(fd, F_GETLK, &found))
		err(2, "lock");
	if (found.l_start != low.l_start)
		errx(1, "F_GETLK reports offset %ld", found.l_start);
	puts("ok");
	return 0;
}

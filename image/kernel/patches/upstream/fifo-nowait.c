/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A read with RWF_NOWAIT from an empty FIFO fails with EAGAIN. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

int main(void)
{
	char byte;
	int fd;

	if (mkfifo("fifo", 0600) || (fd = open("fifo", O_RDWR)) < 0 || unlink("fifo"))
		err(2, "fifo");
	if (preadv2(fd, &(struct iovec){ &byte, 1 }, 1, -1, RWF_NOWAIT) >= 0 || errno != EAGAIN)
		err(1, "preadv2");
	puts("ok");
	return 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Data in a mapped hole survives a crash after msync. Run "gfs2-fsync-log write" in GFS2, cut the node's
 * power at once, and run "gfs2-fsync-log" after the recovery.
 */
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

enum { SIZE = 1 << 20 };

int main(int argc, char **argv)
{
	const int fd = open("sparse", O_CREAT | O_RDWR, 0600);
	char *data = mmap(NULL, SIZE, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

	if (data == MAP_FAILED)
		err(2, "mmap");
	if (argc > 1) {
		if (ftruncate(fd, SIZE) || fsync(fd))
			err(2, "%s", argv[1]);
		data[SIZE / 2] = 'x';
		if (msync(data, SIZE, MS_SYNC))
			err(2, "msync");
	}
	if (data[SIZE / 2] != 'x')
		errx(1, "the byte is lost");
	puts("ok");
	return 0;
}

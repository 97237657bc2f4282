/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * fsync covers another node's write. Run in GFS2. After "write", run `echo x >>shared` on another node, and
 * type a line. After "crash", cut that node's power, and type a line.
 */
#include <err.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

static void ask(const char *step)
{
	puts(step);
	fflush(stdout);
	getchar();
}

int main(void)
{
	const int fd = open("shared", O_CREAT | O_TRUNC | O_RDWR, 0600);
	char byte = 0;

	ask("write");
	if (fsync(fd))
		err(2, "fsync");
	ask("crash");
	if (read(fd, &byte, 1) != 1 || byte != 'x')
		errx(1, "the byte is lost");
	puts("ok");
	return 0;
}

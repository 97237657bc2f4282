/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Both kinds of statfs find the same size. Run as root, in a directory of the only GFS2. */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <sys/vfs.h>
#include <unistd.h>

static unsigned long count_blocks(const char *is_slow)
{
	struct statfs found;
	glob_t files;

	if (glob("/sys/fs/gfs2/*/tune/statfs_slow", 0, NULL, &files) ||
	    write(open(files.gl_pathv[0], O_WRONLY), is_slow, 1) != 1 || statfs(".", &found))
		err(2, "statfs_slow");
	return found.f_blocks;
}

int main(void)
{
	unsigned long slow = count_blocks("1"), fast = count_blocks("0");

	if (slow != fast)
		errx(1, "%lu blocks instead of %lu", slow, fast);
	puts("ok");
	return 0;
}

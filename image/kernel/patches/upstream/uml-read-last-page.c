/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A system call can read the last page of the address space, which is the vdso. */
#define _GNU_SOURCE
#include <err.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <unistd.h>

int main(void)
{
	int ends[2];

	if (pipe(ends))
		err(2, "pipe");
	if (write(ends[1], (void *)getauxval(AT_SYSINFO_EHDR), 4096) != 4096)
		err(1, "write of the vdso");
	puts("ok");
	return 0;
}

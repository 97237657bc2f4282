/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A breakpoint leaves no line in the kernel's log. Run as root. */
#define _GNU_SOURCE
#include <err.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/klog.h>

enum { READ_ALL = 3 };

static void handle(int number)
{
	(void)number;
}

int main(void)
{
	static char last[4096];

	signal(SIGTRAP, handle);
	__asm__ volatile("int3");
	if (klogctl(READ_ALL, last, sizeof(last) - 1) < 0)
		err(2, "klogctl");
	if (strstr(last, "relay unknown signal"))
		errx(1, "the kernel has logged an unknown signal");
	puts("ok");
	return 0;
}

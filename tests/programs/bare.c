/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Has unmapped its vdso. Says its PID; and at SIGUSR1 the node that it is on. */
#define _GNU_SOURCE
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/utsname.h>
#include <unistd.h>

static void hear(int number)
{
	(void)number;
}

int main(void)
{
	FILE *maps = fopen("/proc/self/maps", "re");
	unsigned long start = 0, end = 0;
	struct utsname node;
	char line[512];

	(void)signal(SIGUSR1, hear);
	while (maps && fgets(line, sizeof(line), maps))
		if (strstr(line, "[vdso]") && sscanf(line, "%lx-%lx", &start, &end) != 2)
			return 1;
	if (!maps || fclose(maps) || !start || munmap((void *)start, end - start)) // NOLINT
		return 1;
	(void)printf("%d\n", getpid());
	(void)fflush(stdout);
	(void)pause();
	return uname(&node) || puts(node.nodename) < 0;
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* A process uses more scattered pages than the host's vm.max_map_count, at its default of 65530, allows. */
#include <err.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PAGE = 4096, PAGES = 70000, WRITTEN = 100 /* one page in so many */ };

static volatile int (*pages)[PAGE / sizeof(int)];

/* A page that is only read is the zero page, and needs a mapping of its own on the host. */
static void check(int step)
{
	for (int i = 0; i < PAGES; i += step)
		if (pages[i][0] != (i % WRITTEN ? 0 : i))
			errx(1, "page %d is wrong", i);
}

int main(void)
{
	int status;

	pages = mmap(NULL, (size_t)PAGE * PAGES, PROT_READ | PROT_WRITE,
		     MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
	if (pages == MAP_FAILED)
		err(2, "mmap");
	for (int i = 0; i < PAGES; i += WRITTEN)
		pages[i][0] = i;
	check(1);
	/* The child gets all pages at once. */
	if (!fork()) {
		check(WRITTEN / 2);
		return 0;
	}
	if (wait(&status) < 0 || status)
		errx(1, "the child failed");
	puts("ok");
	return 0;
}

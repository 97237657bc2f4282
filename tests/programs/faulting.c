/* SPDX-License-Identifier: GPL-2.0-or-later */
/* faulting spin|parent: observes the kernel while a system call waits in a page fault. */
#define _GNU_SOURCE
#include <dirent.h>
#include <err.h>
#include <fcntl.h>
#include <linux/userfaultfd.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { PAGE = 4096, ROUNDS = 50 };

static char *page;
static int faults, directory;

/* Each access to the page waits from now on, until release(). */
static void make_page(void)
{
	struct uffdio_api api = { .api = UFFD_API };
	struct uffdio_register range = { .range.len = PAGE, .mode = UFFDIO_REGISTER_MODE_MISSING };

	page = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	range.range.start = (unsigned long)page;
	faults = (int)syscall(SYS_userfaultfd, 0);
	if (ioctl(faults, UFFDIO_API, &api) || ioctl(faults, UFFDIO_REGISTER, &range))
		err(2, "userfaultfd");
}

static void await_fault(void)
{
	struct uffd_msg message;

	if (read(faults, &message, sizeof(message)) < 0)
		err(2, "read");
}

static void release(void)
{
	struct uffdio_zeropage zero = { .range = { (unsigned long)page, PAGE } };

	if (ioctl(faults, UFFDIO_ZEROPAGE, &zero))
		err(2, "UFFDIO_ZEROPAGE");
}

/* Holds the directory's rwsem for reading during the fault. */
static void *list_directory(void *unused)
{
	lseek(directory, 0, SEEK_SET);
	getdents64(directory, page, PAGE);
	return unused;
}

static void *release_later(void *unused)
{
	usleep(30000);
	release();
	return unused;
}

/* Prints in how many rounds a writer that waits for a sleeping reader was charged a tick. */
static void count_spins(void)
{
	int charged = 0;

	directory = open(".", O_RDONLY | O_DIRECTORY);
	for (int round = 0; round < ROUNDS; round++) {
		struct timespec before, after;
		pthread_t reader, releaser;

		make_page();
		pthread_create(&reader, NULL, list_directory, NULL);
		await_fault();
		pthread_create(&releaser, NULL, release_later, NULL);
		usleep(1000);
		clock_gettime(CLOCK_THREAD_CPUTIME_ID, &before);
		unlinkat(directory, "missing", 0);
		clock_gettime(CLOCK_THREAD_CPUTIME_ID, &after);
		charged += memcmp(&before, &after, sizeof(before)) != 0;
		pthread_join(reader, NULL);
		pthread_join(releaser, NULL);
		close(faults);
	}
	printf("%d of %d\n", charged, ROUNDS);
}

/* Prints whether a child sees its parent while the parent pins a page. */
static void compare_parent(void)
{
	const pid_t parent = getpid();
	char byte;
	struct iovec to = { &byte, 1 }, from;

	make_page();
	if (!fork()) {
		await_fault();
		puts(getppid() == parent ? "same" : "different");
		release();
		exit(0);
	}
	from = (struct iovec){ page, 1 };
	if (process_vm_readv(parent, &to, 1, &from, 1, 0) != 1)
		err(2, "process_vm_readv");
	wait(NULL);
}

int main(int argc, char **argv)
{
	if (argc == 2 && !strcmp(argv[1], "spin"))
		count_spins();
	else if (fork()) /* the parent must not lead its process group */
		wait(NULL);
	else
		compare_parent();
	return 0;
}

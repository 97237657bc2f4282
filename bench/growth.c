/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * growth KIND COUNT: the process that the bench moves. Makes COUNT objects of a kind, prints its
 * PID, closes its output and waits.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PAGE = 4096, STACK = 65536, MOST_FILES = 20000, HIGH = 2000, DAY_S = 86400 };

static void *rest(void *nothing)
{
	for (;;)
		(void)sleep(DAY_S);
	return nothing;
}

/* Neighbours differ in their access, or the kernel would join them. */
static bool add_mapping(int number)
{
	char *page = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

	if (page == MAP_FAILED)
		return false;
	*page = 1;
	return number % 2 || !mprotect(page, PAGE, PROT_READ);
}

static bool add_thread(void)
{
	pthread_attr_t small;
	pthread_t thread;

	return !pthread_attr_init(&small) && !pthread_attr_setstacksize(&small, STACK) &&
		!pthread_create(&thread, &small, rest, NULL);
}

/* An eventfd that an epoll knows by a number that is closed since. */
static bool add_polled(void)
{
	static int epoll;
	struct epoll_event event = { .events = EPOLLIN };
	int fd;

	if (!epoll)
		epoll = epoll_create1(0);
	fd = eventfd(0, 0);
	return !epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event) && fcntl(fd, F_DUPFD, HIGH) >= 0;
}

/* Files, pipes, socket pairs and eventfds in turn, two descriptors for each two calls. */
static bool add_descriptor(int number)
{
	int ends[2];

	if (number % 2)
		return true;
	switch (number / 2 % 4) {
	case 0:
		return open("/etc/passwd", O_RDONLY) >= 0 && open("/etc/group", O_RDONLY) >= 0;
	case 1:
		return !pipe(ends);
	case 2:
		return !socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
	default:
		return eventfd(0, 0) >= 0 && eventfd(1, 0) >= 0;
	}
}

static bool add(const char *kind, int number)
{
	if (!strcmp(kind, "mappings"))
		return add_mapping(number);
	if (!strcmp(kind, "threads"))
		return add_thread();
	return strcmp(kind, "polled") ? add_descriptor(number) : add_polled();
}

int main(int argc, char **argv)
{
	const struct rlimit files = { MOST_FILES, MOST_FILES };

	if (argc != 3 || setrlimit(RLIMIT_NOFILE, &files))
		return 2;
	for (int i = 0; i < strtol(argv[2], NULL, 10); i++)
		if (!add(argv[1], i))
			return 1;
	if (!strcmp(argv[1], "polled"))
		(void)close_range(STDERR_FILENO + 2, HIGH - 1, 0);
	if (printf("%d\n", getpid()) < 0 || fclose(stdout))
		return 1;
	return !rest(NULL);
}

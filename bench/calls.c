// SPDX-License-Identifier: GPL-2.0-or-later
/* `calls NAME` repeats a call that needs no other node, and prints the seconds of one call. */
#include <err.h>
#include <netinet/in.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define LEAST_S 0.2

static double now(void)
{
	struct timespec time;

	clock_gettime(CLOCK_MONOTONIC, &time);
	return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

static void call_clock(void)
{
	now();
}

static void call_lock(void)
{
	static int file = -1;

	if (file < 0)
		file = open("locked", O_RDWR | O_CREAT, 0600);
	if (file < 0 || lockf(file, F_LOCK, 0) || lockf(file, F_ULOCK, 0))
		err(1, "lock");
}

static int bind_any_port(void)
{
	struct sockaddr_in address = {
		.sin_family = AF_INET,
		.sin_addr.s_addr = htonl(INADDR_LOOPBACK),
	};
	int fd = socket(AF_INET, SOCK_STREAM, 0);

	if (fd < 0 || bind(fd, (struct sockaddr *)&address, sizeof(address)))
		err(1, "bind");
	return fd;
}

static void call_bind(void)
{
	close(bind_any_port());
}

static void call_listen(void)
{
	int fd = bind_any_port();

	if (listen(fd, 1))
		err(1, "listen");
	close(fd);
}

static double time_call(void (*call)(void))
{
	call();
	for (long count = 1;; count *= 2) {
		double began = now(), took;

		for (long i = 0; i < count; i++)
			call();
		took = now() - began;
		if (took >= LEAST_S)
			return took / (double)count;
	}
}

static void call_getppid(void)
{
	getppid();
}

static void *compute(void *unused)
{
	for (volatile long left = 20000000; left; left--)
		;
	return unused;
}

static void call_threads(void)
{
	pthread_t other;

	if (pthread_create(&other, NULL, compute, NULL))
		errx(1, "cannot start a thread");
	compute(NULL);
	pthread_join(other, NULL);
}

int main(int argc, char **argv)
{
	static const struct {
		const char *name;
		void (*call)(void);
	} calls[] = {
		{ "clock", call_clock },   { "lock", call_lock },	{ "bind", call_bind },
		{ "listen", call_listen }, { "getppid", call_getppid }, { "threads", call_threads },
	};

	for (size_t i = 0; argc == 2 && i < sizeof(calls) / sizeof(*calls); i++) {
		if (!strcmp(argv[1], calls[i].name)) {
			printf("%g\n", time_call(calls[i].call));
			return 0;
		}
	}
	errx(2, "usage: calls clock|lock|bind|listen|getppid|threads");
}

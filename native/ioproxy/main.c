/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * porter SOCKET ROOT USERLAND: the I/O proxy, which performs the calls that nodes make on each other's objects.
 *
 * Each node runs one I/O proxy. It holds the channel of /dev/ssi, on which the kernel reports operations on remote
 * objects; this node's objects that other nodes use; and the connections to the other I/O proxies. ssid decides which
 * process opens which object, where the object is, and which node takes over from a lost node. The I/O proxy does the
 * rest without ssid, and survives a restart of ssid. It runs as root in the ramdisk's mount namespace.
 */
#include "ioproxy.h"

#include <malloc.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/resource.h>

enum {
	MOST_DESCRIPTORS = 256 * 1024,
	KEPT_MEMORY = 32 * 1024 * 1024, /* the most that malloc() takes for a limit */
};

int proxy_root = -1;
const char *proxy_userland;

static void wake(int number)
{
	(void)number;
}

int main(int argc, char **argv)
{
	const struct rlimit limit = { .rlim_cur = MOST_DESCRIPTORS, .rlim_max = MOST_DESCRIPTORS };
	const struct rlimit unlimited = { .rlim_cur = RLIM_INFINITY, .rlim_max = RLIM_INFINITY };
	/* Without SA_RESTART: a worker's call ends. */
	const struct sigaction waking = { .sa_handler = wake };

	if (argc != 4) {
		(void)fprintf(stderr, "usage: porter SOCKET ROOT USERLAND\n");
		return 2;
	}
	proxy_userland = argv[3];
	(void)signal(SIGPIPE, SIG_IGN);
	(void)signal(SIGCHLD, SIG_IGN);
	(void)sigaction(SIGUSR1, &waking, NULL);
	(void)setrlimit(RLIMIT_NOFILE, &limit);
	/* A recreated queue was within the limits on its earlier owner node. */
	(void)setrlimit(RLIMIT_MSGQUEUE, &unlimited);
	/* malloc() keeps freed memory, which the I/O proxy needs again a moment later. */
	(void)mallopt(M_MMAP_THRESHOLD, KEPT_MEMORY);
	(void)mallopt(M_TRIM_THRESHOLD, KEPT_MEMORY);
	proxy_root = open(argv[2], O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (proxy_root < 0 || !listen_for_daemon(argv[1])) {
		(void)fprintf(stderr, "porter: %s: %s\n", proxy_root < 0 ? argv[2] : argv[1], strerror(errno));
		return 1;
	}
	begin_calls();
	/* This program's code is on the root file system, and must keep running while that recovers. */
	(void)mlockall(MCL_CURRENT);
	/* Comes second, because mlockall() would fill the sparse file. */
	begin_records();
	run_loop();
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * clocks threads|processes: two readers check that no clock runs back, also between the vDSO and the
 * system call. Prints a line ten times a second; and at SIGTERM, how the clocks are read.
 *
 * Threads read the clocks that follow a move. Processes read all, and step the date forward a little.
 */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timex.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { SECOND = 1000000000, ROUNDS = 1000, MOVING = 3, ALL = 9, TIMEOFDAY = -1, SECONDS = -2 };

static const clockid_t CLOCKS[ALL] = {
	CLOCK_MONOTONIC, CLOCK_BOOTTIME, CLOCK_MONOTONIC_COARSE, CLOCK_MONOTONIC_RAW, CLOCK_REALTIME,
	CLOCK_REALTIME_COARSE, CLOCK_TAI, TIMEOFDAY, SECONDS,
};

static struct {
	atomic_long latest[ALL];
	atomic_bool is_over;
} own, *shared = &own;
static int count = MOVING;

/* Returns a negative number if the reading fails. */
static long read_clock(clockid_t clock, bool by_call)
{
	struct timespec now;
	struct timeval day;

	if (clock == SECONDS)
		return by_call ? syscall(SYS_time, NULL) : time(NULL);
	if (clock == TIMEOFDAY) {
		if (by_call ? syscall(SYS_gettimeofday, &day, NULL) : gettimeofday(&day, NULL))
			return -1;
		return day.tv_usec < 1000000 ? day.tv_sec * 1000000 + day.tv_usec : -1;
	}
	if (by_call ? syscall(SYS_clock_gettime, clock, &now) : clock_gettime(clock, &now))
		return -1;
	return now.tv_nsec < SECOND ? now.tv_sec * SECOND + now.tv_nsec : -1;
}

static void check_order(void)
{
	for (int round = 0; round < ROUNDS; round++)
		for (int index = 0; index < count; index++) {
			const long before = shared->latest[index];
			const long now = read_clock(CLOCKS[index], round == index);

			if (now < before) {
				shared->is_over = true;
				errx(1, "clock %d runs back from %ld to %ld", CLOCKS[index], before, now);
			}
			shared->latest[index] = now;
		}
}

static void *read_quietly(void *nothing)
{
	while (!shared->is_over)
		check_order();
	return nothing;
}

static void read_aloud(void)
{
	while (!shared->is_over) {
		const long until = read_clock(CLOCK_MONOTONIC, false) + SECOND / 10;
		struct timex step = { .modes = ADJ_SETOFFSET, .time.tv_usec = 1000 };

		while (read_clock(CLOCK_MONOTONIC, false) < until)
			check_order();
		(void)dprintf(STDOUT_FILENO, "in order\n");
		if (count == ALL && adjtimex(&step) < 0)
			err(1, "adjtimex");
	}
}

/* Forbids the system calls, and counts the clocks that can mostly be read without them. */
static int count_fast_clocks(void)
{
	struct sock_filter rules[] = {
		BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_clock_gettime, 3, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_gettimeofday, 2, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_time, 1, 0),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM),
	};
	const struct sock_fprog filter = { sizeof(rules) / sizeof(*rules), rules };
	int fast = 0;

	if (prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter))
		err(1, "seccomp");
	for (int index = 0; index < ALL; index++) {
		int calls = 0;

		for (int round = 0; round < ROUNDS; round++)
			calls += read_clock(CLOCKS[index], false) < 0;
		fast += calls < ROUNDS / 2;
	}
	return fast;
}

static void end(int number)
{
	(void)number;
	shared->is_over = true;
}

int main(int argc, char **argv)
{
	pthread_t thread;
	int status = 0;

	(void)signal(SIGTERM, end);
	if (argc == 2 && !strcmp(argv[1], "processes")) {
		count = ALL;
		shared = mmap(NULL, sizeof(own), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
		if (!fork()) {
			(void)prctl(PR_SET_PDEATHSIG, SIGKILL);
			(void)read_quietly(NULL);
			return 0;
		}
	} else if (pthread_create(&thread, NULL, read_quietly, NULL)) {
		errx(1, "no thread");
	}
	read_aloud();
	if (count == ALL && (wait(&status) < 0 || status))
		return 1;
	(void)printf("%d of %d clocks need no system call\n", count_fast_clocks(), ALL);
	return 0;
}

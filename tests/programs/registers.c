/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * registers: prints its PID when each thread computes with the error of an interrupted system call
 * in rax. Prints these registers at the end of the input.
 */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

enum { THREADS = 5 };

static long values[THREADS] = { -4, -512, -513, -514, -516 };
static atomic_int started, is_over;

static void *compute(void *value)
{
	__asm__ volatile("lock incl %1\n1: cmpl $0, %2\nje 1b" : "+a"(*(long *)value), "+m"(started) : "m"(is_over));
	return NULL;
}

int main(void)
{
	pthread_t threads[THREADS];

	for (int i = 0; i < THREADS; i++)
		if (pthread_create(&threads[i], NULL, compute, &values[i]))
			return 1;
	while (started < THREADS)
		(void)usleep(1000);
	(void)dprintf(STDOUT_FILENO, "%d\n", getpid());
	while (getchar() != EOF)
		continue;
	is_over = 1;
	for (int i = 0; i < THREADS; i++) {
		(void)pthread_join(threads[i], NULL);
		(void)printf("%ld%c", values[i], i + 1 < THREADS ? ' ' : '\n');
	}
	return 0;
}

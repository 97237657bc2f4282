/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * registers: prints its PID when all threads compute, and at SIGTERM the registers that have changed.
 * rax holds the error of an interrupted system call. The flags are all clear, or all set.
 */
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

enum { THREADS = 5, ARITHMETIC = 0x8d5 };

static long errors[THREADS] = { -4, -512, -513, -514, -516 };
static atomic_int started;
static atomic_long goes_on = 1;

static void stop(int number)
{
	(void)number;
	goes_on = 0;
}

static void *compute(void *error)
{
	const long before = *(long *)error, flags_before = before & 1 ? ARITHMETIC : 0;
	long value = before, flags = flags_before;
	double vector = (double)before;

	if (++started == THREADS)
		(void)dprintf(STDOUT_FILENO, "%d\n", getpid());
	/* The stack's red zone stays untouched, and the loop changes no flag. */
	__asm__ volatile("sub $128, %%rsp; push %1; popf; 1: mov %3, %%rcx; jrcxz 2f; jmp 1b;"
			 "2: pushf; pop %1; add $128, %%rsp"
			 : "+a"(value), "+r"(flags), "+x"(vector) : "m"(goes_on) : "rcx", "cc");
	if (value != before || (flags & ARITHMETIC) != flags_before || (long)vector != before)
		(void)printf("%ld: rax %ld, flags %#lx, xmm %f\n", before, value, flags & ARITHMETIC, vector);
	return NULL;
}

int main(void)
{
	pthread_t threads[THREADS];

	(void)signal(SIGTERM, stop);
	for (int i = 1; i < THREADS; i++)
		if (pthread_create(&threads[i], NULL, compute, &errors[i]))
			return 1;
	compute(errors);
	for (int i = 1; i < THREADS; i++)
		(void)pthread_join(threads[i], NULL);
	(void)puts("done");
	return 0;
}

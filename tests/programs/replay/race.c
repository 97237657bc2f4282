/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Threads lose updates. With an argument, the program does what a replay cannot repeat. */
#include <cpuid.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

static volatile int count;

static void *work(void *name)
{
	for (int i = 0; i < 1000; i++) {
		const int seen = count;

		getppid();
		count = seen + 1;
	}
	return name;
}

int main(int argc, char **argv)
{
	unsigned a, b, c, d, core, bytes = 0;
	pthread_t threads[4];
	struct timespec now;

	if (argc > 1 && !strcmp(argv[1], "rdrand"))
		return !_rdrand32_step(&bytes) || printf("%x\n", bytes) < 0;
	for (int i = 0; i < 4; i++)
		pthread_create(&threads[i], NULL, work, NULL);
	while (argc > 1 && count < 1000)
		;
	for (int i = 0; i < 4; i++)
		pthread_join(threads[i], NULL);
	__cpuid(1, a, b, c, d);
	if (c & bit_RDRND)
		_rdrand32_step(&a);
	clock_gettime(CLOCK_REALTIME, &now);
	printf("%d %llu %llu %x %x %ld %p\n", count, __rdtsc(), __rdtscp(&core), a, b, now.tv_nsec, (void *)&now);
	return getrandom(&bytes, sizeof bytes, 0) < 0 || printf("%x\n", bytes) < 0;
}

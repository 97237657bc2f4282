/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Two threads increment one counter without a lock. The program prints how many increments were lost. */
#include <pthread.h>
#include <stdio.h>

enum { EACH = 200000000 };

static long counter;

static void *count(void *unused)
{
	/* What a compiler makes of counter++. An interrupt cannot split the instruction, but another CPU can. */
	for (int i = 0; i < EACH; i++)
		__asm__ volatile("incq %0" : "+m"(counter));
	return unused;
}

int main(void)
{
	pthread_t other;

	if (pthread_create(&other, NULL, count, NULL))
		return 1;
	count(NULL);
	pthread_join(other, NULL);
	printf("%ld\n", 2L * EACH - counter);
	return 0;
}

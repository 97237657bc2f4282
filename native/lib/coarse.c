/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * coarse: loaded into corosync and dlm_controld, which read the clock several times for each message.
 * On a virtual node each reading is a system call, so a reading serves for about half a millisecond.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdint.h>
#include <time.h>

enum { LASTS_CYCLES = 1 << 20 };

int clock_gettime(clockid_t clock, struct timespec *now)
{
	static __thread int (*read_clock)(clockid_t, struct timespec *);
	static __thread struct {
		uint64_t cycles;
		struct timespec time;
	} last[CLOCK_BOOTTIME + 1];

	if (!read_clock)
		read_clock = (__typeof__(read_clock))dlsym(RTLD_NEXT, "clock_gettime");
	if (clock < 0 || clock > CLOCK_BOOTTIME)
		return read_clock(clock, now);
	if (__builtin_ia32_rdtsc() - last[clock].cycles > LASTS_CYCLES) {
		if (read_clock(clock, &last[clock].time))
			return -1;
		last[clock].cycles = __builtin_ia32_rdtsc();
	}
	*now = last[clock].time;
	return 0;
}

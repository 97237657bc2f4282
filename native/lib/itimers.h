/* SPDX-License-Identifier: GPL-2.0-or-later */
#ifndef SSI_ITIMERS_H
#define SSI_ITIMERS_H

#include <signal.h>
#include <stdbool.h>

/* Whether a signal comes from alarm() or from one of the three timers of setitimer(). */
static inline bool is_from_itimer(int number, int code)
{
	return code == SI_KERNEL && (number == SIGALRM || number == SIGVTALRM || number == SIGPROF);
}

#endif

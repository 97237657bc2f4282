/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The kernel's mark of a ghost or parent proxy (image/kernel/patches/ghosts.patch). An exec removes it. */
#ifndef SSI_GHOSTLY_H
#define SSI_GHOSTLY_H

#include <linux/ssi.h>
#include <stdbool.h>
#include <sys/prctl.h>

static inline bool kernel_knows_ghosts(void)
{
	return !prctl(SSI_PR_SET_GHOST, 0UL, 0UL, 0UL, 0UL);
}

/* From now on the filter holds the calls that refer to this process. */
static inline void mark_as_ghost(void)
{
	(void)prctl(SSI_PR_SET_GHOST, 1UL, 0UL, 0UL, 0UL);
}

#endif

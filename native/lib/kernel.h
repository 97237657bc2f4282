/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Adapts the numbers of linux/ssi.h to the running kernel, as ssi.node.base.features does. */
#ifndef SSI_KERNEL_H
#define SSI_KERNEL_H

#include <errno.h>
#include <linux/ssi.h>
#include <stdbool.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/utsname.h>

#include "renumbered.h"

/* Whether the kernel is ours, but of an older release. A stock kernel may have other uses for its numbers. */
static inline bool is_unversioned_kernel(void)
{
	struct utsname names;
	const char *suffix;

	if (prctl(SSI_PR_GET_VERSION, 0UL, 0UL, 0UL, 0UL) > 0 || uname(&names))
		return false;
	suffix = strrchr(names.release, '-');
	return suffix && !strcmp(suffix, "-ssi");
}

/* Returns what the running kernel expects for a number that renumbered.h lists. Preserves errno. */
static inline unsigned long kernel_number(unsigned long number)
{
	static _Atomic int is_unversioned = -1;

	if (is_unversioned < 0) {
		const int before = errno;

		is_unversioned = is_unversioned_kernel();
		errno = before;
	}
	return is_unversioned ? unversioned_number(number) : number;
}

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* `make reference` writes this file from src/ssi/node/base/unversioned.py. Do not edit it. */
#ifndef SSI_RENUMBERED_H
#define SSI_RENUMBERED_H

#include <linux/ssi.h>

static inline unsigned long unversioned_number(unsigned long number)
{
	switch (number) {
	case SSI_SECCOMP_SIGNALLED:
		return 0x40082105;
	case SSI_GETUNDO:
		return 0x15;
	case SSI_GFS2_UNLINKED_FH:
		return 0xc;
	case SSI_UNIX_PID:
		return 0x89e1;
	case SSI_UNIX_FILES:
		return 0x89e2;
	case SSI_UNIX_NAME:
		return 0x89e3;
	case SSI_UNIX_REBIND:
		return 0x89e4;
	default:
		return number;
	}
}

#endif

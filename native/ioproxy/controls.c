/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "controls.h"

#include <fcntl.h>
#include <linux/fs.h>
#include <linux/hdreg.h>
#include <linux/loop.h>
#include <linux/random.h>
#include <stddef.h>
#include <sys/ioctl.h>
#include <sys/types.h>

/* These numbers encode the size of a structure that the C library lacks. */
#define TCGETS2_ 0x802C542A
#define TCSETS2_ 0x402C542B
#define TCSETSW2_ 0x402C542C
#define TCSETSF2_ 0x402C542D

static const struct control controls[] = {
	{ 0, 36, 0, { TCGETS } },
	{ 36, 0, CONTROL_SETS, { TCSETS, TCSETSW, TCSETSF } },
	{ 0, 18, 0, { TCGETA } },
	{ 18, 0, CONTROL_SETS, { TCSETA, TCSETAW, TCSETAF } },
	{ 0, 44, 0, { TCGETS2_ } },
	{ 44, 0, CONTROL_SETS, { TCSETS2_, TCSETSW2_, TCSETSF2_ } },
	{ 0, 0, CONTROL_VALUE | CONTROL_SETS, { TCSBRK, TCXONC, TCFLSH, TCSBRKP } },
	{ 0, 4, CONTROL_SESSION, { TIOCGPGRP, TIOCGSID } },
	{ 4, 0, CONTROL_SETS, { TIOCSPGRP } },
	{ 0, 4, 0, { TIOCOUTQ, FIONREAD, TIOCGETD } },
	{ 0, 8, 0, { TIOCGWINSZ } },
	{ 8, 0, 0, { TIOCSWINSZ } },
	{ 0, 0, CONTROL_VALUE, { F_GETPIPE_SZ, F_SETPIPE_SZ } }, /* cuse-as-pipe.patch */
	{ 0, CONTROL_PEEK_SIZE, 0, { CONTROL_PEEK } },

	{ 0, 4, CONTROL_DEVICE, { TIOCMGET, TIOCGSOFTCAR, TIOCGPTN, TIOCGDEV, TIOCGPKT, TIOCGPTLCK, TIOCGEXCL } },
	{ 4, 0, CONTROL_DEVICE, { TIOCMBIS, TIOCMBIC, TIOCMSET, TIOCSSOFTCAR, TIOCPKT, TIOCSETD, TIOCSPTLCK } },
	{ 1, 0, CONTROL_DEVICE, { TIOCSTI } },
	{ 0, 80, CONTROL_DEVICE, { TIOCGICOUNT } },
	{ 0, 0, CONTROL_DEVICE | CONTROL_VALUE, { TIOCEXCL, TIOCNXCL, TIOCVHANGUP, TIOCSBRK, TIOCCBRK } },

	{ 0, 8, CONTROL_DEVICE, { BLKGETSIZE64, BLKGETSIZE, BLKRAGET, BLKGETDISKSEQ } },
	{ 0, 4, CONTROL_DEVICE, { BLKSSZGET, BLKPBSZGET, BLKBSZGET, BLKROGET } },
	{ 0, 4, CONTROL_DEVICE, { BLKIOMIN, BLKIOOPT, BLKALIGNOFF, BLKDISCARDZEROES } },
	{ 0, 2, CONTROL_DEVICE, { BLKSECTGET, BLKROTATIONAL } },
	{ 4, 0, CONTROL_DEVICE, { BLKROSET } },
	{ 16, 0, CONTROL_DEVICE, { BLKDISCARD, BLKZEROOUT } },
	{ 0, 0, CONTROL_DEVICE | CONTROL_VALUE, { BLKFLSBUF, BLKRRPART } },
	{ 0, 16, CONTROL_DEVICE, { HDIO_GETGEO } },
	{ 0, 232, CONTROL_DEVICE, { LOOP_GET_STATUS64 } },
	{ 232, 0, CONTROL_DEVICE, { LOOP_SET_STATUS64 } },
	{ 0, 168, CONTROL_DEVICE, { LOOP_GET_STATUS } },
	{ 0, 0, CONTROL_DEVICE | CONTROL_VALUE, { LOOP_CLR_FD, LOOP_SET_CAPACITY, LOOP_CTL_GET_FREE } },
	{ 0, 4, CONTROL_DEVICE, { RNDGETENTCNT } },
};

const struct control *find_control(uint32_t command)
{
	for (size_t i = 0; i < sizeof(controls) / sizeof(controls[0]); i++)
		for (const uint32_t *known = controls[i].commands; *known; known++)
			if (*known == command)
				return controls + i;
	return NULL;
}

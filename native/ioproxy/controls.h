/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The ioctls that a remote descriptor supports, with the sizes of their arguments: most of the old numbers encode no
 * size. Ioctls that take descriptors or addresses are left out.
 */
#ifndef SSI_CONTROLS_H
#define SSI_CONTROLS_H

#include <stdint.h>

/* Copies the first unread bytes of a pipe, a socket or a file, and returns their number. The bytes stay
 * unread, as with tee(2), which cannot read another node's pipe. */
#define CONTROL_PEEK_SIZE 4096
#define CONTROL_PEEK 0x90005350

enum control_flags {
	CONTROL_VALUE = 1,   /* the argument is a number itself */
	CONTROL_SETS = 2,    /* changes a terminal: a background caller is stopped */
	CONTROL_DEVICE = 4,  /* only for an object that was opened as a device */
	CONTROL_SESSION = 8, /* a member of the terminal's session has to ask */
};

struct control {
	uint16_t given, returned;
	uint8_t flags;
	uint32_t commands[12]; /* 0: no more */
};

const struct control *find_control(uint32_t command);

#endif

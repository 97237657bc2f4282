/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The protocol between a ghost process and ssid, within frames of the local socket (../lib/local.h). ssid sends
 * requests, and the ghost sends reports. Numbers have this machine's byte order. ssi.node.process.lifecycle.orders is
 * the Python side.
 */
#ifndef SSI_GHOST_H
#define SSI_GHOST_H

#include <stdint.h>

enum ghost_order_kind {
	/* The ghost answers each of these requests with a RESULT. */
	GHOST_IOCTL = 3,       /* value: command; data: the input buffer; size: bytes to return */
	GHOST_IOCTL_VALUE = 4, /* value: command; size: the argument itself */
	GHOST_TERMINAL = 6,    /* open the terminal of our session; the result is the descriptor */
	/* These requests have no answer. */
	GHOST_CLOSE = 10,   /* fd: a descriptor that the body has closed */
	GHOST_STATE = 11,   /* value: the body's wait status; size: 1 if others still use descriptors */
	GHOST_STARTED = 12, /* the body has started */
	GHOST_HERE = 13,    /* execute the command here; value: its index in the arguments */
	GHOST_HOME = 15,    /* become the arriving body; data: the migration's name; size: 1 if a NUL and the
			     * descriptors still in use follow */
	GHOST_REAP = 16,    /* id: a child whose exit the body has learnt of; see GHOST_REAPED */
	GHOST_TAKEN = 17,   /* id: a signal that the body has received */
};

enum ghost_flags {
	GHOST_SETS = 2, /* this ioctl stops a process in the background */
};

enum ghost_report_kind {
	GHOST_HELLO = 1,	     /* struct ghost_hello */
	GHOST_RESULT = 2,	     /* id, result, data */
	GHOST_SIGNAL = 3,	     /* id, struct signalfd_siginfo; repeated to each ssid until TAKEN */
	GHOST_ORPHAN = 4,	     /* the parent has exited */
	GHOST_CHILD = 6,	     /* id: a child; result: its wait status; repeated until it is reaped */
	GHOST_ALONE = 7,	     /* the last child has been reaped */
	GHOST_DESCRIPTOR_HOLDER = 5, /* result: the fork that keeps the descriptors after the ghost */
	GHOST_AWAKE = 8,	     /* id: a request to stop, which the ghost has obeyed; it runs again */
	GHOST_REAPED = 9,	     /* id: a child of which no more reports follow */
};

/* Results in addition to those of system calls. */
enum { GHOST_BACKGROUND = -4000 }; /* the ghost is in the background: stop the caller */

/* The value of a signal that ssid means for the ghost, not for the body. */
enum { GHOST_OWN_SIGNAL = 0x551 };

struct ghost_order {
	uint32_t kind;
	int32_t fd;
	uint64_t id;
	uint32_t value, size, flags, spare;
} __attribute__((packed));

struct ghost_report {
	uint32_t kind, spare;
	uint64_t id;
	int64_t result;
} __attribute__((packed));

struct ghost_hello {
	uint64_t blocked, ignored; /* signals: bit n-1 for signal n */
	uint32_t death_signal;
	uint32_t keeps; /* after the body's exit: the ghost whose descriptors we keep */
} __attribute__((packed));

#endif

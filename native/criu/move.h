/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The protocol between CRIU's plugin and ssid: one packet each way, in this machine's byte order.
 * ssi.node.migration.criu.barrier is the Python side.
 */
#ifndef SSI_MOVE_H
#define SSI_MOVE_H

#include <stdint.h>

/* In the user environment; only root may connect. */
#define MOVE_SOCKET "/run/ssi/move.sock"

/* In the environment: the name of the migration. */
#define MOVE_VARIABLE "SSI_MOVE"
/* In the environment of a restore: the PID of the process. */
#define MOVE_PLACE "SSI_PLACE"
/* In the environment of a return migration: the ghost's IDs, nice value and limits (homecoming.c). */
#define MOVE_USER "SSI_USER"
/*
 * In the environment of a dump: the descriptor number of the connection for the pages. The connection comes later,
 * because CRIU loads while ssid connects.
 */
#define MOVE_LINE "SSI_LINE"
/*
 * In the environment of a dump with much memory: the file for the addresses of the pages that bypass CRIU, and whether
 * these pages follow on request (1) or are sent immediately (0).
 */
#define MOVE_PAGES "SSI_PAGES"
#define MOVE_PAGES_WORDS "%d,%d"
/* Set if the process's descendants are dumped or restored with it. */
#define MOVE_TREE "SSI_TREE"

/* The nice value for the work of a migration, for which the frozen process waits. */
enum { MOVE_NICE = -15 };

enum { MOVE_ID = 32, MOVE_MAX = 4096 };

enum move_question {
	MOVE_DUMPED = 1,       /* the images are written, the process is held; the answer may take long; number: the
				* PID of the memory holder, or 0 */
	MOVE_FILE = 2,	       /* number: a file entry; the answer has its descriptor */
	MOVE_READY = 3,	       /* the process is restored and held; the answer may take long */
	MOVE_DONE = 4,	       /* the decision for DUMPED is carried out; number: 0 or a negative errno */
	MOVE_HOME = 5,	       /* a ghost requests its next program; the answer has the images'
				* descriptor */
	MOVE_HELD = 6,	       /* from now on the process dies with CRIU; answered like DUMPED */
	MOVE_CRIU = 7,	       /* the caller continues as the CRIU that restores the process */
	MOVE_LOCK = 8,	       /* number: a process that waits for a lock of the restored process */
	MOVE_BEGIN = 9,	       /* nothing has been done to the process yet; the answer has the connection */
	MOVE_BACK = 10,	       /* the restore in a ghost's place has failed; the answer says how to
				* become the ghost again; number: 1 if the process was completely restored */
	MOVE_KEPT = 11,	       /* number: a descriptor of the ghost; the answer has a duplicate */
	MOVE_FROZEN = 12,      /* number: a process that is frozen; nothing is written yet */
	MOVE_TERMINAL = 13,    /* number: a session; the answer has its terminal and foreground group */
	MOVE_SOCKET_FILE = 14, /* number: the caller's descriptor of the file; the answer has the server's IDs */
	MOVE_FORKED = 15,      /* the caller is to become a descendant, and has no limits or timers yet */
};

enum move_verdict {
	MOVE_CONTINUE = 1, /* let the process run */
	MOVE_KILL = 2,
	MOVE_GHOST = 3,	       /* turn the process into a ghost */
	MOVE_REFUSED = 4,      /* there is no such descriptor */
	MOVE_HOLD = 5,	       /* the process must not run without a decision: send HELD */
	MOVE_PARENT_PROXY = 6, /* become the parent proxy again; the answer has its socket */
	MOVE_TURN_BACK = 7,    /* turn the restored process back into the ghost that it was */
};

struct move_request {
	uint32_t question;
	int32_t number;
	char id[MOVE_ID];
} __attribute__((packed));

/* A program's arguments and variables follow this header, as NUL-terminated strings. */
struct move_answer {
	uint32_t verdict;
	uint32_t words, variables; /* how many there are, and how many of them are variables */
} __attribute__((packed));

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Connections by named Unix sockets whose ends are on two nodes: unix.c makes them, and carried.c has what goes
 * through them.
 */
#ifndef SSI_LINKS_H
#define SSI_LINKS_H

#include "porter.h"
#include "unix.h"

#include "../buffer.h"

enum { MOST_HELD = 1024 };	/* files of one link that the other side has not opened yet */

enum link_state {
	CONNECTED = 1,	/* waits for its line */
	AWAITED = 2,	/* the client is to come */
	CARRIED = 3,
	CLOSING = 4,	/* all has been said; the other side is to have read it */
};

struct link {
	struct end *end;
	enum unix_role role;
	uint32_t owner, type;
	enum link_state state;
	int local, line;
	struct unix_client client;
	int process;		/* of datagrams: the client, who may send for as long as he lives */
	unsigned int ticks;
	struct buffer in, out;	/* from the line, and to it */
	struct buffer held;	/* files that have been told of; the oldest first. -1 is one that was taken */
	uint64_t first;		/* the number of the first of these; they are counted */
	struct buffer come;	/* files that go with what comes next */
	uint32_t opened;	/* of those that have come, and the other side does not know yet */
	enum { OPENS_NONE, TO_OPEN, OPENING } opens;	/* a file that is told of first in `in` */
	bool in_waits;		/* for room in the local socket */
	bool in_broken;		/* nobody takes what comes */
	bool local_ended;	/* nothing more is read from it */
	bool line_ended;	/* nothing more comes from there */
	bool line_mute;		/* nothing more goes there */
	bool finishes;		/* of datagrams: nobody sends any more */
};

/* -- unix.c ------------------------------------------------------------------------------------- */

/* Returns the next one, or the first. */
struct link *next_link(const struct link *before);

/* -- carried.c ---------------------------------------------------------------------------------- */

/* Does what can be done now; it may be gone then. */
void run_link(struct link *link);
/* The local socket is closed, or as good as that. */
void begin_closing(struct link *link);
size_t count_files(const struct buffer *files);
/* Closes the first ones. */
void close_files(struct buffer *files, size_t count);

/* -- open files that are passed on: unixfiles.c -------------------------------------------------- */

enum {
	MOST_FILES = 253,	/* in a message: the kernel's SCM_MAX_FD */
	MOST_PATH = 1024,
};

struct unix_told {
	struct unix_passed head;
	char path[MOST_PATH];
};

/* Returns the size of what is to be told of an open file; 0 if it cannot be had elsewhere. `number` is what
 * it is called if it is a stream. */
size_t describe_file(int fd, uint64_t number, struct unix_told *told);
/* In a child: opens one file after the other, as root: who passes it on has had it opened. */
void be_opener(int root);

#endif

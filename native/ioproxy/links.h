/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Declarations for links, which are connections to named Unix sockets between two nodes. unix.c sets them up, and
 * carried.c carries their data.
 */
#ifndef SSI_LINKS_H
#define SSI_LINKS_H

#include "ioproxy.h"
#include "buffer.h"
#include "unix.h"

enum { MOST_HELD = 1024 }; /* files of one link that the other side has not opened yet */

enum link_state {
	CONNECTED = 1, /* waits for its TCP connection */
	AWAITED = 2,   /* waits for the client */
	CARRIED = 3,
	CLOSING = 4, /* the last frame is queued; waits until the other I/O proxy has read all */
};

struct link {
	struct end *end;
	enum unix_role role;
	uint32_t owner, type;
	enum link_state state;
	int local, line;
	struct unix_client client;
	int process; /* of datagrams: a pidfd of the client, which may send until its exit */
	unsigned int ticks;
	struct buffer in, out; /* from the TCP connection, and to it */
	struct buffer held;    /* files announced to the other I/O proxy, oldest first; -1: taken */
	uint64_t first;	       /* the number of the first held file; the rest count up */
	struct buffer come;    /* received files that go with the next data */
	uint32_t opened;       /* files opened here and not yet reported to the other I/O proxy */
	enum { OPENS_NONE, TO_OPEN, OPENING } opens; /* the file announced first in `in` */
	bool in_waits;				     /* for room in the local socket */
	bool in_broken;				     /* the local socket accepts no more data */
	bool local_ended;			     /* the I/O proxy reads no more from the local socket */
	bool line_ended;			     /* the TCP connection delivers no more data */
	bool line_mute;				     /* the TCP connection accepts no more data */
	bool finishes;				     /* of datagrams: the client sends no more */
};

/* -- unix.c ------------------------------------------------------------------------------------- */

/* Returns the link after `before`, or the first link. */
struct link *next_link(const struct link *before);

/* -- carried.c ---------------------------------------------------------------------------------- */

/* Carries as much data as possible without waiting; may close the link. */
void run_link(struct link *link);
/* Starts to close a link whose local socket is closed or unusable. */
void begin_closing(struct link *link);
size_t count_files(const struct buffer *files);
/* Closes the first `count` files. */
void close_files(struct buffer *files, size_t count);

/* -- open files that are passed on: unixfiles.c -------------------------------------------------- */

enum {
	MOST_FILES = 253, /* in a message: the kernel's SCM_MAX_FD */
	MOST_PATH = 1024,
};

struct unix_told {
	struct unix_passed head;
	char path[MOST_PATH];
};

/* Describes an open file; returns the description's size, 0 if other nodes cannot open the file.
 * `number` identifies a stream. */
size_t describe_file(int fd, uint64_t number, struct unix_told *told);
/* In a child: opens passed files one after another, as root, because the sender already had each file open. */
void be_opener(int root);

#endif

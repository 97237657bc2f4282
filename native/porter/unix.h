/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * What a porter is told of connections by named Unix sockets, and what two porters say on the line of one.
 * ssi.node.unix.links is the same in Python.
 */
#ifndef SSI_UNIX_H
#define SSI_UNIX_H

#include "frame.h"

enum unix_role { UNIX_CONNECT = 1, UNIX_LISTEN = 2 };	/* what has made a connection; with the id that is its name */

enum { UNIX_NONBLOCK = 1 };	/* flags of CONNECT */

/* How a connection is made. */
struct unix_wish {
	uint64_t number;	/* of LISTEN: of its abstract name (image/kernel/patches/unix-elsewhere.patch) */
	uint32_t type, flags;
	int32_t pid;		/* as whom it is made */
	uint32_t uid, gid, groups;
} __attribute__((packed));

/* What the client's socket is bound to; 0: to nothing (image/kernel/patches/unix-names.patch). */
struct unix_bound {
	uint64_t file;
	char path[108];
} __attribute__((packed));

/* Nobody else is let in. */
struct unix_client {
	int32_t pid;
	uint32_t uid;
} __attribute__((packed));

struct unix_peer {
	int32_t pid;
	uint32_t uid, gid;
} __attribute__((packed));

/* On a line, before what it is about: */
enum unix_frame_kind {
	UNIX_DATA = 1,		/* bytes, or one message */
	UNIX_WRITE_ENDED = 2,	/* nothing more comes */
	UNIX_READ_ENDED = 3,	/* nothing more is taken */
	UNIX_CLOSED = 4,	/* both; the last one. A line that ends without it has lost its node */
	UNIX_FILE = 5,		/* struct unix_passed and the path on the root that it has, if any: goes with
				 * the data that come next */
	UNIX_OPENED = 6,	/* so many of these: until then who sent them keeps them open */
};

struct unix_frame {
	uint32_t kind, length;	/* the length of what follows; of OPENED a number */
} __attribute__((packed));

/*
 * An open file that is passed on: one of the root, a device that is alike everywhere, or a stream, as a
 * pipe or a terminal, which stays and is used from there.
 */
struct unix_passed {
	uint32_t device;	/* the minor number of /dev/null and the like */
	uint64_t number;	/* what a stream is to be asked for by; 0 for others */
	uint32_t node;		/* of the stream, which who hears it knows himself */
	uint32_t mode, rdev;	/* of the stream, to stat() */
	uint32_t flags;		/* of open() */
	int64_t offset;
	uint32_t in_memory;	/* it is in /dev/shm */
	struct file_name file;
} __attribute__((packed));

#endif

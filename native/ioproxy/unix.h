/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The protocol for connections to named Unix sockets: ssid's requests to the I/O proxy, and the frames between two I/O
 * proxies. ssi.node.objects.unix.links is the Python side.
 */
#ifndef SSI_UNIX_H
#define SSI_UNIX_H

#include "frame.h"

enum unix_role {
	UNIX_CONNECT = 1,
	UNIX_LISTEN = 2
}; /* the operation that made a connection;
    * role and id name the connection */

enum { UNIX_NONBLOCK = 1 }; /* flags of CONNECT */

/* How a connection is made. */
struct unix_connect {
	uint64_t number; /* of LISTEN: of its abstract name (image/kernel/patches/unix-elsewhere.patch) */
	uint32_t type, flags;
	int32_t pid; /* the IDs with which the I/O proxy makes the connection */
	uint32_t uid, gid, groups;
} __attribute__((packed));

/* The only client that the I/O proxy accepts. */
struct unix_client {
	int32_t pid;
	uint32_t uid;
} __attribute__((packed));

struct unix_peer {
	int32_t pid;
	uint32_t uid, gid;
} __attribute__((packed));

/* On the TCP connection, a header of one of these kinds precedes each payload. */
enum unix_frame_kind {
	UNIX_DATA = 1,	      /* bytes, or one message */
	UNIX_WRITE_ENDED = 2, /* nothing more comes */
	UNIX_READ_ENDED = 3,  /* nothing more is accepted */
	UNIX_CLOSED = 4,      /* both; the last frame. A connection that ends without it has lost its node */
	UNIX_FILE = 5,	      /* struct unix_passed and the file's path on the root file system, if any: the file goes
			       * with the next data */
	UNIX_OPENED = 6,      /* the receiver has opened this many files; the sender keeps each open until then */
};

struct unix_frame {
	uint32_t kind, length; /* the payload's length; of OPENED a count */
} __attribute__((packed));

/*
 * An open file that is passed on: a file of the root file system, a device that is the same on all nodes, or a stream
 * (a pipe or a terminal). A stream stays on its node, where the receiver uses it remotely.
 */
struct unix_passed {
	uint32_t device;     /* the minor number of /dev/null and the like */
	uint64_t number;     /* the number by which the receiver requests a stream; else 0 */
	uint32_t node;	     /* the stream's node; the receiving I/O proxy fills this in */
	uint32_t mode, rdev; /* of the stream, to stat() */
	uint32_t flags;	     /* of open() */
	int64_t offset;
	uint32_t in_memory; /* the file is in /dev/shm */
	struct ssi_file_handle file;
} __attribute__((packed));

#endif

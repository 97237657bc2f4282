/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The protocol between two I/O proxies, and between an I/O proxy and its ssid. Each frame is followed by `length` bytes
 * of data, in this machine's byte order. ssi.node.ioproxy.frames is the Python side.
 */
#ifndef SSI_FRAME_H
#define SSI_FRAME_H

#include <linux/ssi.h>
#include <stdbool.h>
#include <stdint.h>

enum {
	FRAME_VERSION = 2,
	FRAME_PORT = 330,	    /* the I/O proxies' port: below 512, like ssid's (ssi.node.cluster.ics.endpoints) */
	FRAME_MOST_IO = 256 * 1024, /* the most bytes in one read or write */
	FRAME_MOST_DATA = FRAME_MOST_IO + 4096, /* including the kernel's headers */
	FRAME_MOST_PACKET = 128 * 1024,		/* the limit for a packet to or from ssid */
	FRAME_MOST_MESSAGE = 32 * 1024,		/* the longest text of a System V message */
	FRAME_TOKEN = 32,
	FRAME_SUB_BITS = 20, /* of a handle and an end: a ghost's descriptor */
};

/* The bit that turns a request's number into the number of a follow-up request. */
#define FRAME_WATCH ((uint64_t)1 << 59)

enum frame_type {
	/* A call on an object: from the node that asks to the node that has the object. */
	FRAME_CALL = 1,	  /* answered when done; a call with the same owner, kind and id gets
			   * the same answer */
	FRAME_ANSWER = 2, /* result, value, data */
	FRAME_PART = 3,	  /* result: the bytes that an unfinished WRITE has written */
	FRAME_CANCEL = 4, /* a call is to end soon; the answer still comes */
	FRAME_DONE = 5,	  /* an answer has arrived, and need not be remembered any more */
	FRAME_HELLO = 6,  /* the first frame between two I/O proxies; data: struct frame_hello */

	/* From ssid. ssid also sends the frames above, on behalf of any owner. With FLAG_THERE a
	 * frame addresses an object of another node, `owner`, on behalf of this node. */
	FRAME_PEERS = 16,    /* data: struct frame_peer for each live node, this node first */
	FRAME_ROUTE = 17,    /* id: a handle of /dev/ssi; owner, end: its new target; flags: enum frame_route.
			      * Without an owner the route is removed */
	FRAME_CHANNEL = 18,  /* with a descriptor: the channel of /dev/ssi's requests */
	FRAME_REPLY = 19,    /* id: of a REQUEST; data: the answer for the kernel */
	FRAME_LISTENER = 20, /* with a descriptor: the listener for system calls (../launcher/filter.h) */
	FRAME_JUDGED = 21,   /* id: of a SYSCALL that ssid has answered */
	FRAME_CLEARED = 22,  /* end: an object that was REMOVED, and that no other node knows any more */

	/* To ssid. */
	FRAME_REQUEST = 32, /* id; data: a kernel request that ssid decides; value: enum frame_request */
	FRAME_HELD = 33,    /* owner, end, data: an object that other nodes have open; a new
			     * ssid receives a frame for each */
	FRAME_GONE = 34,    /* end: an object that is now closed */
	FRAME_LISTED = 35,  /* to a new ssid, after the HELD frames; value: 1 if the I/O proxy has a channel */
	FRAME_SYSCALL = 36, /* data: struct seccomp_notif. ssid decides the call and answers the kernel directly */
	FRAME_UNDOES = 37,  /* value: a process that uses SEM_UNDO on other nodes; ssid reports
			     * its exit to them */
	FRAME_REMOVED = 38, /* end: an object of this node that was removed or lost its name;
			     * value: its key; owner, size: the removing process, whose answer
			     * waits for CLEARED. Repeated to a new ssid */
};

enum frame_request {
	REQUEST_IN_BACKGROUND = 1, /* another process group has the terminal */
	REQUEST_OF_GHOST = 2,	   /* an I/O helper calls for a ghost, and the request gives the ghost as its thread.
				    * The remote caller receives EREMOTEIO as RESULT_BACKGROUND */
};

/* The kind of an object; also the upper bits of a handle of /dev/ssi. */
enum frame_kind {
	KIND_FILE = 0,
	KIND_PROCESS = 1,
	KIND_FIFO = 2,
	KIND_DEVICE = 3,
	KIND_QUEUE = 4,
	KIND_IPC = 5,
	KIND_RELAY = 6,
	KIND_SOCKET = 7,
	KINDS
};

enum frame_operation {
	OPERATION_OPEN = 1, /* data: the object's name and the caller's IDs; value: flags of
			     * open(). The result is an end */
	OPERATION_CLOSE = 2,
	OPERATION_READ = 3,	   /* value: bytes at most; offset */
	OPERATION_WRITE = 4,	   /* data; offset */
	OPERATION_IOCTL = 5,	   /* value: command; data: the argument's buffer; size: bytes to return */
	OPERATION_IOCTL_VALUE = 6, /* value: command; size: the argument itself */
	OPERATION_WATCH = 7,	   /* value: events of poll(); waits for events and returns them */
	OPERATION_SEEK = 8,	   /* value: whence; offset; the result is the new offset */
	OPERATION_SYNC = 9,
	OPERATION_FLOCK = 10,	 /* value: of flock() */
	OPERATION_SHUTDOWN = 11, /* value: the directions to shut down, as for shutdown() */

	/* System V IPC: FRAME_IPC() makes `end`; the data begins with struct frame_caller. */
	OPERATION_SEMOP = 16,	/* offset: nanoseconds at most, -1 for ever; data: struct sembuf each */
	OPERATION_MSGSND = 17,	/* value: flags; data: type (8 bytes) and text */
	OPERATION_MSGRCV = 18,	/* size: bytes of the text at most; offset: type; value: flags. Returns type and text */
	OPERATION_CONTROL = 19, /* semctl() and its like; value: command; size: number; offset:
				 * value; data: the argument's buffer */
	OPERATION_GET = 20,	/* end: the kind, and the key in place of the identifier; offset: size; value: flags */
	OPERATION_ENDED = 21,	/* value: a process of the calling node that has ended; the I/O proxy has its
				 * SEM_UNDO adjustments applied */

	/*
	 * Relays, for ssid; `end` is the relay's number. OPEN creates a relay, and comes with the remote end or a
	 * descriptor that keeps the remote end open; data: the path of the state file; offset: the remote end's handle,
	 * 0 if the remote end itself came along. The relay does not run until CONTINUE.
	 */
	OPERATION_FREEZE = 40,	  /* with the process's socket; data: a path, to which the I/O proxy writes the
				   * relay's state */
	OPERATION_GIVE_BACK = 41, /* resumes the relay with the bytes of PREPARE_RETURN */
	OPERATION_CONTINUE = 42,
	OPERATION_PREPARE_RETURN = 43, /* the arguments of FREEZE; the relay reads the file's bytes */

	/* Connections by named Unix sockets, for ssid; `end` is the connection's id; value: enum
	 * unix_role (unix.h). */
	OPERATION_CONNECT = 48, /* data: struct unix_connect, struct ssi_file_handle, struct ssi_unix_bound,
				 * groups. For a client of another node; returns the server's IDs
				 * (struct unix_peer, groups) */
	OPERATION_LISTEN = 49,	/* with the connection to the other I/O proxy; data: struct unix_connect, struct
				 * unix_client, groups. For a client of this node */
	OPERATION_CARRY = 50,	/* with the connection to the other I/O proxy; follows CONNECT */
	OPERATION_FINISH = 51,	/* datagrams: the client sends no more; the connection ends when drained */

	/* Of POSIX message queues. */
	OPERATION_SEND = 24, /* value: priority; offset, size: seconds and nanoseconds until when, -1: for ever; data */
	OPERATION_RECEIVE = 25, /* value: bytes at most; offset, size: the same. Returns the priority as value */
	OPERATION_GETATTR = 26, /* returns struct mq_attr */
	OPERATION_UNLINK = 27,	/* data: the caller's IDs and a name */
	OPERATION_NOTIFY = 28,	/* value: 1 to register, 0 to unregister */
	OPERATION_AWAIT = 29,	/* waits for the notification (result 1) or its cancellation (0) */

	/* Objects that a new owner recreates when their owner node is lost. */
	OPERATION_LOOK = 32,	/* only fetches the replica, which comes with the answer. When ssid asks about a
				 * queue, offset: the queue's id, or its inode if `value` is 1 */
	OPERATION_RESTORE = 33, /* data: a replica (struct frame_kept). For System V IPC the result is the key,
				 * and the answer's data lists the owners and processes that have SEM_UNDO
				 * adjustments. value: enum restore_flags */
	OPERATION_KEEP = 34,	/* data: a replica of an object of the calling node */
};

enum restore_flags {
	RESTORE_NAMED = 1, /* a POSIX queue keeps its name */
	RESTORE_ANEW = 2,  /* a killed I/O proxy may have left the object, without its ends and answers */
};

enum frame_flags {
	FLAG_NONBLOCK = 1,
	FLAG_STANDS = 2,     /* of OPEN: the end was open on a node that died, so the open does
			      * not wait for the other side */
	FLAG_FORCE = 4,	     /* of a terminal: ssid has checked that the caller may use the terminal */
	FLAG_MESSAGES = 8,   /* of a message socket: the data is messages as in messages.h, cut
			      * anywhere; value of a write: 1 if the data begins a message */
	FLAG_KEPT = 16,	     /* the owner node remembers the answer until ssid, not this I/O proxy, sends DONE */
	FLAG_FORGOTTEN = 32, /* the owner node forgets the answer: repeating the call is harmless */
	FLAG_THERE = 128,    /* see above */
};

/* Results in addition to those of system calls. */
enum { RESULT_BACKGROUND = -4000 }; /* the caller is in the background and must stop */

/*
 * Used in place of a descriptor's number to mean the ghost itself. OPEN has the ghost's PID as value, and as data the
 * descriptors that the ghost keeps (uint32_t) if not all; CLOSE closes all.
 */
enum { FRAME_GHOST = (1 << FRAME_SUB_BITS) - 1 };

enum frame_route {
	ROUTE_MOVES = 1,   /* the object gets a new owner if its node is lost: callers wait for the next ROUTE */
	ROUTE_DECIDED = 2, /* ssid decides whether a process may read */
	ROUTE_ALL = 4,	   /* without an owner: ssid has announced all handles of this kind */
};

struct frame {
	uint32_t length;
	uint8_t type, kind, operation, flags;
	uint32_t owner; /* the calling node, in one of its boots */
	uint32_t value;
	uint64_t id, end;
	union {
		int64_t offset, result;
	};
	uint32_t size;
	uint32_t kept; /* of an ANSWER: the length of the replica at the end of the data (struct frame_kept) */
};

_Static_assert(sizeof(struct frame) == 48, "ssi.node.ioproxy.frames has the same");

/* Whether an operation may run twice: then the owner node forgets the answer, and no DONE follows. */
static inline bool is_repeatable(uint8_t operation)
{
	return operation == OPERATION_WATCH || operation == OPERATION_CLOSE;
}

/* The caller's effective credentials. `groups` group IDs follow, then the rest of the data. */
struct frame_caller {
	uint32_t pid, uid, gid, groups;
	uint32_t fsuid, fsgid;
	uint64_t capabilities; /* none for a caller in a user namespace */
} __attribute__((packed, aligned(4)));

/* The header of a replica. A higher version is newer. */
struct frame_kept {
	uint64_t version;
	uint64_t object;   /* as `end` */
	uint32_t is_whole; /* 0: the object was too large for a replica */
	uint32_t name;	   /* the length of the name that follows */
};

/* An object of System V IPC: its kind, and its identifier. */
enum frame_ipc { IPC_SEMAPHORES = 0, IPC_QUEUE = 1, IPC_MEMORY = 2, IPC_ANY = 3 };

#define FRAME_IPC(kind, id) ((uint64_t)(kind) << 32 | (uint32_t)(id))
/* The handle of a whole range (../launcher/filter.h), given the handle of an object in the range. */
#define FRAME_IPC_RANGE(handle)              \
	(((handle) & (uint64_t)0xff << 56) | \
	 FRAME_IPC(IPC_ANY, (uint32_t)(handle) >> SSI_IPC_RANGE_SHIFT & (SSI_IPC_RANGES - 1)))

struct frame_hello {
	uint32_t version, owner;
	unsigned char token[FRAME_TOKEN];
};

struct frame_peer {
	uint32_t owner, address;			      /* IPv4, of the network's byte order */
	unsigned char ours[FRAME_TOKEN], theirs[FRAME_TOKEN]; /* credentials to send and to expect */
};

#endif

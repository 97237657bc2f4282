/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * What porters say to each other and to their node daemons: frames, each with `length` bytes of data behind
 * it, of this machine's byte order. ssi.node.porter.frames is the same in Python.
 */
#ifndef SSI_FRAME_H
#define SSI_FRAME_H

#include <stdbool.h>
#include <stdint.h>

enum {
	FRAME_VERSION = 2,
	FRAME_PORT = 330,	/* where porters listen: below 512, as ssid's (ssi.node.ics.places) */
	FRAME_MOST_IO = 256 * 1024,	/* bytes read or written at once */
	FRAME_MOST_DATA = FRAME_MOST_IO + 4096,	/* with what the kernel says of them */
	FRAME_MOST_TOLD = 128 * 1024,	/* to the daemon and by it: what a packet may have */
	FRAME_TOKEN = 32,
	FRAME_SUB_BITS = 20,	/* of a handle and an end: a ghost's descriptor */
};

/* Set in the number of a request for what follows from it. */
#define FRAME_WATCH ((uint64_t)1 << 59)
#define FRAME_AGAIN ((uint64_t)1 << 58)

enum frame_type {
	/* A call on an object: from the node that asks to the node that has the object. */
	FRAME_CALL = 1,		/* answered once it is done; the same owner, kind and id again: the same answer */
	FRAME_ANSWER = 2,	/* result, value, data */
	FRAME_PART = 3,		/* result: so many bytes of a WRITE have been written, and it goes on */
	FRAME_CANCEL = 4,	/* a call is to end soon; the answer still comes */
	FRAME_DONE = 5,		/* an answer has arrived, and need not be remembered any more */
	FRAME_HELLO = 6,	/* the first on a line between porters; data: struct frame_hello */

	/* From the node daemon. It also gives the above, in the name of any owner; with FLAG_THERE they are for
	 * the object of another node, `owner`, in the name of this one. */
	FRAME_PEERS = 16,	/* data: struct frame_peer for each node that lives, this one first */
	FRAME_LEAD = 17,	/* id: a handle of /dev/ssi; owner, end: where it leads from now on; flags: enum
				 * frame_lead. Without an owner it leads nowhere */
	FRAME_CHANNEL = 18,	/* with a descriptor: that of /dev/ssi's requests */
	FRAME_REPLY = 19,	/* id: of a REQUEST; data: the answer for the kernel */
	FRAME_LISTENER = 20,	/* with a descriptor: the one that tells of system calls (../filter.h) */
	FRAME_JUDGED = 21,	/* id: of a SYSCALL that the daemon has answered */
	FRAME_CLEARED = 22,	/* end: an object that was REMOVED, and that no other node knows any more */

	/* To the node daemon. */
	FRAME_REQUEST = 32,	/* id; data: a request of the kernel that the daemon decides; value: enum
				 * frame_request */
	FRAME_HELD = 33,	/* owner, end, data: an object that others have open; all are told to a new daemon */
	FRAME_GONE = 34,	/* end: it is closed */
	FRAME_TOLD = 35,	/* to a new daemon, behind what is held; value: 1 if there is a channel */
	FRAME_SYSCALL = 36,	/* data: struct seccomp_notif. The daemon judges it, and answers the kernel itself */
	FRAME_UNDOES = 37,	/* value: a process that uses SEM_UNDO on other nodes, which are to hear of its end */
	FRAME_REMOVED = 38,	/* end: an object of this node, or its name; value: its key; owner, size: the process that
				 * has removed it, and is answered when that is CLEARED. Also to a new daemon */
};

enum frame_request {
	REQUEST_IN_BACKGROUND = 1,	/* the terminal that it is about is in the hands of others */
	REQUEST_OF_GHOST = 2,		/* its thread is a ghost, in whose name a holder asks. An error EREMOTEIO is
					 * RESULT_BACKGROUND for who asks there */
};

/* What an object is; the upper bits of a handle of /dev/ssi as well. */
enum frame_kind { KIND_FILE = 0, KIND_PROCESS = 1, KIND_FIFO = 2, KIND_DEVICE = 3, KIND_QUEUE = 4, KIND_IPC = 5, KIND_RELAY = 6, KIND_SOCKET = 7, KINDS };

enum frame_operation {
	OPERATION_OPEN = 1,	/* data: what, and as whom; value: flags of open(). The result is an end */
	OPERATION_CLOSE = 2,
	OPERATION_READ = 3,	/* value: bytes at most; offset */
	OPERATION_WRITE = 4,	/* data; offset */
	OPERATION_IOCTL = 5,	/* value: command; data: what its argument points to; size: bytes to return */
	OPERATION_IOCTL_VALUE = 6,	/* value: command; size: the argument itself */
	OPERATION_WATCH = 7,	/* value: events of poll(); the result are those there are, once there are some */
	OPERATION_SEEK = 8,	/* value: whence; offset; the result is the new one */
	OPERATION_SYNC = 9,
	OPERATION_FLOCK = 10,	/* value: of flock() */
	OPERATION_SHUTDOWN = 11,	/* value: which halves of a socket, as shutdown() has it */

	/* Of System V IPC: `end` is as frame_ipc has it, and the data begins with struct frame_caller. */
	OPERATION_SEMOP = 16,	/* offset: nanoseconds at most, -1 for ever; data: struct sembuf each */
	OPERATION_MSGSND = 17,	/* value: flags; data: type (8 bytes) and text */
	OPERATION_MSGRCV = 18,	/* size: bytes of the text at most; offset: type; value: flags. Returns type and text */
	OPERATION_CONTROL = 19,	/* of semctl() and its like; value: command; size: number; offset: value; data: what
				 * its pointer leads to */
	OPERATION_GET = 20,	/* end: the kind, and the key in place of the identifier; offset: size; value: flags */
	OPERATION_ENDED = 21,	/* value: a process of who asks has ended, and its undo is to be done */

	/* Of relays, for the daemon; `end` is one's number. OPEN makes one: with what keeps its far end open, or is it;
	 * data: the path of its state; offset: the far end's handle, 0 if that came along. It rests until GO_ON. */
	OPERATION_FREEZE = 40,	/* with the process's socket; data: a path. Its state is written there */
	OPERATION_GIVE_BACK = 41,	/* the same: it gets what is there */
	OPERATION_GO_ON = 42,

	/* Of connections by named Unix sockets, for the daemon; `end` is the id of one, value: enum unix_role (unix.h). */
	OPERATION_CONNECT = 48,	/* data: struct unix_wish, struct file_name, struct unix_bound, groups. For a client of
				 * another node; returns who listens (struct unix_peer, groups) */
	OPERATION_LISTEN = 49,	/* with the line to the other porter; data: struct unix_wish, struct unix_client, groups.
				 * For a client of this node */
	OPERATION_CARRY = 50,	/* with the line to the other porter: of what is connected */
	OPERATION_FINISH = 51,	/* of datagrams: nobody sends any more, it ends when all has gone */

	/* Of POSIX message queues. */
	OPERATION_SEND = 24,	/* value: priority; offset, size: seconds and nanoseconds until when, -1: for ever; data */
	OPERATION_RECEIVE = 25,	/* value: bytes at most; offset, size: the same. Returns the priority as value */
	OPERATION_GETATTR = 26,	/* returns struct mq_attr */
	OPERATION_UNLINK = 27,	/* data: who, and a name */
	OPERATION_NOTIFY = 28,	/* value: 1, or 0 for no longer */
	OPERATION_AWAIT = 29,	/* waits until it is notified, or is to be no longer: the result is 1 or 0 */

	/* Of objects that another node makes anew when theirs is dead. */
	OPERATION_LOOK = 32,	/* nothing: what the object is comes with the answer. Of a queue for the daemon; offset:
				 * what it is called, or if `value` is 1 its inode */
	OPERATION_RESTORE = 33,	/* data: what it was (struct frame_kept). Of System V IPC the result is its key, and
				 * the data who has something to undo: owners and processes */
	OPERATION_KEEP = 34,	/* data: what an object of who asks is */
};

enum frame_flags {
	FLAG_NONBLOCK = 1,
	FLAG_STANDS = 2,	/* of OPEN: it was open before, on a node that has died: nobody is waited for */
	FLAG_FORCE = 4,		/* of a terminal: the daemon has seen to it that the caller may */
	FLAG_MESSAGES = 8,	/* of a socket that carries messages: what is read or written are these as in
				 * messages.h, cut anywhere; value of a write: 1 if one begins there */
	FLAG_KEPT = 16,		/* the answer is remembered until the daemon says DONE, not this porter */
	FLAG_FORGOTTEN = 32,	/* it is not remembered: to do it twice is harmless */
	FLAG_THERE = 128,	/* see above */
};

/* Results besides those of system calls. */
enum { RESULT_BACKGROUND = -4000 };	/* others have the terminal: the caller is to be stopped for that */

/* In the place of a descriptor's number: the ghost that has it. OPEN has its PID as value, and as data the
 * numbers that it keeps (uint32_t) if not all; CLOSE is for all. */
enum { FRAME_GHOST = (1 << FRAME_SUB_BITS) - 1 };

enum frame_lead {
	LEAD_MOVES = 1,		/* if its node dies an heir has the object: who uses it waits for the next LEAD */
	LEAD_DECIDED = 2,	/* the daemon decides who may read */
	LEAD_ALL = 4,		/* without an owner: there are no others of this kind than the daemon has told */
};

struct frame {
	uint32_t length;
	uint8_t type, kind, operation, flags;
	uint32_t owner;		/* who asks: a node in one of its lives */
	uint32_t value;
	uint64_t id, end;
	union {
		int64_t offset, result;
	};
	uint32_t size;
	uint32_t kept;		/* of an ANSWER: the last so many bytes say what the object is now (struct frame_kept) */
};

_Static_assert(sizeof(struct frame) == 48, "ssi.node.porter.frames has the same");

/* Whether it may be done twice: then its answer is not remembered, and no DONE follows. */
static inline bool is_repeatable(uint8_t operation)
{
	return operation == OPERATION_WATCH || operation == OPERATION_CLOSE;
}

/* Who wants it: the effective IDs. So many groups follow, then the rest. */
struct frame_caller {
	uint32_t pid, uid, gid, groups;
};

/* How an object begins that others have a copy of. Of two versions the higher one is the later. */
struct frame_kept {
	uint64_t version;
	uint64_t object;	/* as `end` */
	uint32_t is_whole;	/* 0: it was too large to be kept */
	uint32_t name;		/* so many bytes of a name follow */
};

/* An object of System V IPC: its kind, and its identifier. */
enum frame_ipc { IPC_SEMAPHORES = 0, IPC_QUEUE = 1, IPC_MEMORY = 2, IPC_ANY = 3 };

#define FRAME_IPC(kind, id) ((uint64_t)(kind) << 32 | (uint32_t)(id))
/* The handle of all objects of a range (../filter.h), given that of one of them. */
#define FRAME_IPC_RANGE(handle) \
	(((handle) & (uint64_t)0xff << 56) | FRAME_IPC(IPC_ANY, (uint32_t)(handle) >> 14 & 0x3ff))

struct frame_hello {
	uint32_t version, owner;
	unsigned char token[FRAME_TOKEN];
};

struct frame_peer {
	uint32_t owner, address;	/* IPv4, of the network's byte order */
	unsigned char ours[FRAME_TOKEN], theirs[FRAME_TOKEN];	/* what we say to it, and it to us */
};

/* A file of the root by its handle, as the kernel has it in FUSE_OPEN (image/kernel/patches/cuse-fifos.patch). */
struct file_name {
	uint32_t type, words;
	uint32_t handle[8];
} __attribute__((packed));

#endif

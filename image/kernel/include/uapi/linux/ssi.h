/* SPDX-License-Identifier: GPL-2.0-or-later WITH Linux-syscall-note */
/*
 * What SSI's patches add to the interface between the kernel and user space.
 *
 * After a change, `make reference` regenerates the Python module ssi.common.uapi and the page
 * docs/reference/kernel-interface.md. A comment that begins with "DOC:" starts a section of that page.
 */
#ifndef _UAPI_LINUX_SSI_H
#define _UAPI_LINUX_SSI_H

#ifdef __KERNEL__
#include <linux/ioctl.h>
#include <linux/types.h>
#else
#include <stdint.h>
#include <sys/ioctl.h>
#endif

/**
 * DOC: The version
 *
 * Each addition to the interface raises the version. A number keeps its meaning in all later versions.
 * New numbers stay far from those that mainline may assign next: options and opcodes count from
 * 0x55100001, ioctls on mainline's files have the type `SSI_IOC`, and flags take the highest bits.
 */

#define SSI_VERSION		3
#define SSI_PR_GET_VERSION	0x55100009	/* prctl() returns the running kernel's version */
#define SSI_IOC			0xE6

/**
 * DOC: Nodes
 *
 * The sysctl `kernel.node` sets the number that `/proc/PID/where` shows. `kernel.pid_first` and
 * `kernel.ipc_range` select the node's ranges of PIDs and of System V identifiers.
 */

#define SSI_MAX_NODE		127
#define SSI_NODES_NET		0xc0a83200	/* 192.168.50.0; a node's address ends in its number */
#define SSI_PID_RANGE_SHIFT	15		/* a range has 2^15 PIDs */
#define SSI_IPC_RANGE_SHIFT	14		/* a range has 2^14 indexes */
#define SSI_IPC_RANGES		1024

/**
 * DOC: Processes
 *
 * These are options of `prctl`, and the comments name the further arguments. All but the first need
 * `CAP_SYS_ADMIN`.
 */

#define SSI_PR_SET_GHOST	0x55100001	/* 1: the caller is a ghost until its next exec */
#define SSI_PR_RAISE_USAGE	0x55100002	/* PID, struct rusage[2]: its own and its children's */
#define SSI_PR_SUBSTITUTE	0x55100003	/* a PID in use, and whether to join its session too */
#define SSI_PR_SKIP_REAPERS	0x55100004	/* the caller's orphans go to init */
#define SSI_PR_GET_SHOWN	0x55100005	/* PID, struct ssi_shown */
#define SSI_PR_SHOW_START	0x55100006	/* thread ID, nanoseconds */
#define SSI_PR_SHOW_PARENT	0x55100007	/* PID, the parent to show or 0 */
#define SSI_PR_SHOW_REAPER	0x55100008	/* PID, the parent to show to its orphans */

/* What the user environment sees of a process */
struct ssi_shown {
	int64_t start_ns;	/* on the caller's boot clock */
	int64_t parent;
};

/**
 * DOC: Stops
 *
 * A `SIGCONT` that is queued with one of these values as its `si_errno` is not delivered. It changes
 * the record of stops in the field `Stops` of `/proc/PID/status`, and the parent is not told.
 */

#define SSI_CONTINUE_QUIETLY	0x551	/* wake the process, which stays stopped for its parent */
#define SSI_SET_STOP		0x552	/* si_int is the signal that wait() is to report, or 0 */
#define SSI_SET_CONTINUATION	0x553	/* likewise, for a process that is not stopped */
#define SSI_SEEM_STOPPED	0x554	/* the running process is stopped for its parent */

/**
 * DOC: The mark of a service
 *
 * The soft limit of `RLIMIT_RTTIME` marks the processes of a service. The kernel reads only these bits;
 * `ssi.node.base.marks` defines the others. Checkpoints contain marks.
 */

#define SSI_MARK_SHIFT		61		/* the highest bit that is set in a mark */
#define SSI_MARK_SESSIONS	(1ULL << 51)	/* only the main process belongs to the service */
#define SSI_MARK_OWN_RUN	(1ULL << 50)	/* the service creates its files of /run in /run/node */
#define SSI_MARK_NAME_SHIFT	36		/* the node whose host name the service sees, or 0 */
#define SSI_MARK_NAME_MASK	0x7f

/**
 * DOC: seccomp
 */

/*
 * The data of SECCOMP_RET_USER_NOTIF that holds a call only if its first argument names a ghost.
 * With 1 added, the second argument counts instead.
 */
#define SSI_SECCOMP_IF_GHOST	0x5510

/*
 * An ioctl of the listener, with the ID of a held call. It returns whether the caller has received a
 * signal, and fails with ENOENT if the caller no longer waits. EPOLLPRI announces each such event.
 */
#define SSI_SECCOMP_SIGNALLED	_IOW(SSI_IOC, 1, uint64_t)

/**
 * DOC: Gates
 *
 * Each write to `/dev/gates` closes a gate, until the descriptor is closed.
 */

#define SSI_GATE_PROCESS	0	/* kill() waits; the number is a PID */
#define SSI_GATE_SOCKET		1	/* connect() waits; the number is the inode of a Unix socket's file */

struct ssi_gate {
	uint64_t kind;
	uint64_t number;
};

/**
 * DOC: Terminals
 */

/* Let both sides of a pseudo terminal hold this many more unread bytes; 0 resets the limit. */
#define SSI_TIOCSPTROOM		_IO('T', 0xF0)

/**
 * DOC: Files of GFS2
 */

/*
 * Share the position of an open file with all open files, on any node, that are given the same
 * number. 0 asks for this file's number.
 */
#define SSI_GFS2_SHARE_POS	_IOWR('G', 1, uint64_t)
/* Return the number of a shared position, or 0. */
#define SSI_GFS2_FIND_POS	_IOR('G', 2, uint64_t)
/* Delegate flock() of an open file, permanently, to the file with the given descriptor. */
#define SSI_GFS2_FLOCK_BY	_IO('G', 3)
/*
 * Prepare the handover of an open file's flock to another node. If the file holds the lock, its
 * node will not cache the lock after the release. Otherwise the call fails with EAGAIN until the
 * lock's master has queued the file's request.
 */
#define SSI_GFS2_FLOCK_HANDOVER	_IO(SSI_IOC, 6)
/* The type of a file handle that opens a deleted file, which another node has open */
#define SSI_GFS2_UNLINKED_FH	0xe6

/* A file handle, by which the kernel names a file in its requests */
struct ssi_file_handle {
	uint32_t type;
	uint32_t words;		/* the number of those in use */
	uint32_t handle[8];
};

/**
 * DOC: Changes to files
 *
 * The descriptor that `SSI_WATCH_CHANGES` returns reports each change by a descendant of the caller
 * before it happens. The descendant waits until the answer is written to the descriptor.
 */

#define SSI_WATCH_CHANGES	_IO('I', 0x53)	/* an ioctl of an inotify instance */

#define SSI_CHANGE_HIDDEN	0	/* the watcher may not know the file, or its path is too long */
#define SSI_CHANGE_CREATE	1	/* flags: those of open() */
#define SSI_CHANGE_UNLINK	2
#define SSI_CHANGE_RMDIR	3
#define SSI_CHANGE_RENAME	4	/* flags: those of renameat2() */
#define SSI_CHANGE_WRITE	5	/* flags: those of the open file */
#define SSI_CHANGE_TRUNCATE	6	/* by a path, which the caller may not be allowed to write */
#define SSI_CHANGE_ATTRIBUTES	7

#define SSI_CHANGE_END		0x7fffffffffffffffLL	/* the end of a range that includes the rest */
#define SSI_CHANGE_APPEND	(SSI_CHANGE_END - 1)	/* the start of a change that only extends a file */

struct ssi_change_question {
	uint64_t id;
	uint32_t kind, flags;
	int64_t start, end;
	uint64_t inode[2];	/* of each path; with a name, of its directory */
	char paths[];		/* each ends with a zero */
};

struct ssi_change_answer {
	uint64_t id;		/* 0 answers nothing, and forgets the ranges of earlier answers */
	int64_t start, end;	/* no more questions about writes to this range of the file */
};

/**
 * DOC: File events
 *
 * A read of `/dev/notices` returns a head and its records, which ssid writes to the same device on
 * other nodes. The kernel keeps the records until it is told that they have arrived.
 */

#define SSI_NOTICES_OF		_IO('N', 1)	/* select the file system of a descriptor */
#define SSI_NOTICES_DONE	_IOW('N', 2, struct ssi_notices_head)
#define SSI_NOTICES_AGAIN	_IO('N', 3)	/* report all watches of this kernel again */
#define SSI_NOTICES_FORGET	_IO('N', 4)	/* drop a node's watches and pending events */
#define SSI_NOTICES_MISSED	_IO('N', 5)	/* tell the watchers here that they missed events */

#define SSI_NOTICES_WATCHES	0		/* the kinds of records */
#define SSI_NOTICES_EVENTS	1
#define SSI_NOTICES_LARGEST	(64 * 1024)	/* the most bytes of a read or write */

struct ssi_notices_head {
	uint64_t number;	/* of the last record; for SSI_NOTICES_DONE */
	uint32_t kind;
	uint32_t kernel;	/* on read, the events' destination; on write, the records' sender */
	int32_t root;		/* on write: a descriptor of the file system */
	uint32_t spare;
};

struct ssi_notice {
	uint64_t inode, folder;	/* 0 for none; a watch of inode 0 covers all inodes, briefly */
	uint32_t mask, cookie;
	uint32_t length, spare;	/* length: of the name, which is zero-padded to a multiple of 8 */
	char name[];
};

/**
 * DOC: Futexes
 *
 * A read of `/dev/futexes` returns a wake in a shared mapping that found too few waiters.
 */

#define SSI_FUTEXES_OF		_IO('F', 1)	/* select a descriptor's file system; report all wakes again */
#define SSI_FUTEXES_DONE	_IOW('F', 2, uint64_t)	/* the number of a wake that all nodes have repeated */
#define SSI_FUTEXES_WAKE	_IOW('F', 3, struct ssi_futexes_wake)

struct ssi_futexes_report {
	uint64_t number;
	uint64_t place;		/* in the file, in bytes */
	uint32_t count, bitset;
	struct ssi_file_handle file;
};

struct ssi_futexes_wake {
	uint64_t place;
	int32_t fd;
	uint32_t count, bitset, spare;
};

/**
 * DOC: System V IPC
 *
 * A read of `/dev/segments` returns a `struct ssi_segment` for each shared memory segment that is in
 * a file.
 */

/*
 * A command of semctl() that fills an array of int with the values, and then with the sums of their
 * pending SEM_UNDO adjustments. With a PID in place of the semaphore's number, only that process counts.
 */
#define SSI_GETUNDO		0x55100001

/* Move a segment into a file, and hold it. */
#define SSI_SEGMENTS_BACK	_IOW('S', 1, struct ssi_segments_back)
/* Add a segment of another node, or set its permissions. */
#define SSI_SEGMENTS_MAKE	_IOW('S', 2, struct ssi_segments_make)
/* Set whether a removed segment stays while it is unused on this node. */
#define SSI_SEGMENTS_HOLD	_IOW('S', 3, struct ssi_segments_hold)

struct ssi_segments_back {
	int32_t id, fd;
};

struct ssi_segments_make {
	int32_t id, fd, key;
	uint32_t mode, uid, gid, cuid, cgid;
	uint64_t size;
};

struct ssi_segments_hold {
	int32_t id;
	uint32_t held;
};

struct ssi_segment {
	int32_t id, key;
	uint32_t mode, uid, gid, cuid, cgid, held;
	int32_t cpid, lpid;
	uint64_t size, nattch, inode;
	int64_t atime, dtime, ctime;
};

/**
 * DOC: FUSE
 *
 * These are flags of `struct fuse_attr`. All but `SSI_FUSE_ATTR_UNSIZED` need the mount option
 * `elsewhere=DIR`.
 */

#define SSI_FUSE_ATTR_ELSEWHERE	(1U << 31)	/* this top-level entry resolves to the same name in DIR */
#define SSI_FUSE_ATTR_UNSIZED	(1U << 30)	/* each read goes to the server, whatever the size */
#define SSI_FUSE_ATTR_FOREIGN	(1U << 29)	/* a device or FIFO of another node */
#define SSI_FUSE_ATTR_COVERED	(1U << 28)	/* the entry resolves to the file that the mount covers */
#define SSI_FUSE_ATTR_TERMINAL	(1U << 27)	/* a covered /dev/tty */

/* A caller without a local terminal gets this covered file in place of /dev/tty. */
#define SSI_FUSE_REMOTE_TERMINAL "ssi"

/**
 * DOC: CUSE
 *
 * A CUSE server may add `FIFOS=TYPE`, `FOREIGN=1` and `QUEUES=1` to its device info. The first brings it
 * the requests about FIFOs, sockets and programs on file systems of that type. The second brings the
 * operations on remote devices, and the third the requests about POSIX message queues. The server may
 * answer an interrupted request with `ERESTARTSYS` (512).
 *
 * For a FIFO, a `struct ssi_file_handle` follows the usual arguments of `FUSE_OPEN`. When a local pipe
 * is gone, `FUSE_RELEASE` has that handle too, and the number of opens as its flags.
 */

/* A flag of the answer to an open: the kernel is to use its own pipe or queue. */
#define SSI_FOPEN_HERE		(1 << 16)

/*
 * Find the Unix socket of a file. The request has struct fuse_open_in with the socket's type as
 * open_flags, struct ssi_file_handle, and the caller's struct ssi_unix_bound. The answer is
 * struct fuse_open_out with the number of a proxy socket as fh.
 */
#define SSI_CUSE_FIND_SOCKET	0x55100001
/*
 * A program is being opened for writing. The request has struct fuse_access_in and
 * struct ssi_file_handle. The answer is ETXTBSY if another node runs the program.
 */
#define SSI_CUSE_WRITE_PROGRAM	0x55100002

/* Return a descriptor that replaces this one of the server's device, and looks like a pipe. */
#define SSI_CUSE_AS_PIPE	_IOW('S', 2, struct ssi_cuse_pipe)

/* What fstat() shows of the pipe */
struct ssi_cuse_pipe {
	uint64_t ino, dev, uid, gid;
};

/**
 * DOC: POSIX message queues
 *
 * The CUSE server gets these requests. Each has the name of a queue, unless its comment says otherwise.
 */

/*
 * Open a name that this kernel lacks. struct fuse_open_in precedes the name. The answer is
 * struct fuse_open_out and struct ssi_mq_opened.
 */
#define SSI_CUSE_MQ_OPEN	0x55100003
#define SSI_CUSE_MQ_MADE	0x55100004	/* the kernel has tried to create it, after SSI_FOPEN_HERE */
#define SSI_CUSE_MQ_UNLINK	0x55100005	/* remove a name that this kernel lacks */
#define SSI_CUSE_MQ_UNLINKED	0x55100006	/* the kernel has removed a name of its own */
#define SSI_CUSE_MQ_CHANGED	0x55100007	/* a shared queue has changed; uint64_t: its inode */

struct ssi_mq_opened {
	uint32_t mode, uid, gid;
	uint32_t size;		/* the maximum size of a message */
};

/* The commands of FUSE_IOCTL for a remote queue. The input begins with struct ssi_mq_call. */
#define SSI_MQ_SEND		1	/* the message follows */
#define SSI_MQ_RECEIVE		2	/* the result is the message's priority */
#define SSI_MQ_GETATTR		3
#define SSI_MQ_NOTIFY		4	/* struct ssi_mq_event follows; the argument 0 cancels */

struct ssi_mq_call {
	int64_t sec;		/* the deadline; -1 for none */
	uint32_t nsec;
	uint32_t priority;
};

struct ssi_mq_event {
	uint32_t notify, signo;
	uint64_t value;
	char cookie[32];	/* for SIGEV_THREAD */
};

/* The ioctls of a local queue, which need CAP_SYS_ADMIN */
#define SSI_MQ_LOOK		_IOWR('q', 1, struct ssi_mq_look)	/* returns the number of bytes */
#define SSI_MQ_SHARE		_IO('q', 2)	/* 1: report the queue's changes; 0: stop */

/* room receives the waiters' PIDs as uint32_t, then struct ssi_mq_message and the text of each message. */
struct ssi_mq_look {
	uint64_t room;
	uint32_t size;
	uint32_t waiting, messages;
	uint32_t notified;	/* the process that mq_notify() has registered, or 0 */
};

struct ssi_mq_message {
	uint32_t priority, length;
};

/**
 * DOC: Unix sockets
 *
 * A poll for `EPOLLMSG` also reports a queued message even if it is empty (`EPOLLPRI`), a peer that
 * no longer receives (`EPOLLRDBAND`), and a datagram peer that is gone (`EPOLLMSG`). The ioctls need
 * `CAP_SYS_ADMIN`.
 */

/* Connect and listen as the process with this PID. */
#define SSI_UNIX_PID		_IO(SSI_IOC, 2)
/* Accept the files of this descriptor's file system, even without SO_PASSRIGHTS. */
#define SSI_UNIX_FILES		_IO(SSI_IOC, 3)
/* Take the name of another node's socket. */
#define SSI_UNIX_NAME		_IOW(SSI_IOC, 4, struct ssi_unix_bound)
/* Bind to a socket file that exists. */
#define SSI_UNIX_REBIND		_IOW(SSI_IOC, 5, struct ssi_unix_rebind)

/* A mode of shutdown(): the peer's datagrams fail with ECONNREFUSED. */
#define SSI_SHUT_AS_CLOSED	0x551
/* The abstract name of a proxy socket, made from its number */
#define SSI_UNIX_PROXY_NAME	"ssi.%016llx"

struct ssi_unix_bound {
	uint64_t file;		/* the inode number; 0 if the socket is not bound */
	char path[108];		/* ends with a zero */
} __attribute__((packed));

struct ssi_unix_rebind {
	int32_t fd;		/* of the socket file */
	char path[108];
};

/**
 * DOC: localhost
 *
 * ssid writes a table to `/dev/localhost`: a `struct ssi_localhost_table`, the cluster addresses in 16
 * bytes each, the ports, and the paths. A path is a byte for its node and a string. A port is a
 * `uint32_t` with the fields below and its server's node in the lowest byte. The ports are sorted.
 * A read returns `struct ssi_localhost_news`.
 */

#define SSI_LOCALHOST_PORT_SHIFT	16
#define SSI_LOCALHOST_MARK_SHIFT	10	/* an entry with a mark names no server */
#define SSI_LOCALHOST_UDP_SHIFT		9
#define SSI_LOCALHOST_IPV6_SHIFT	8
#define SSI_LOCALHOST_MOVING		255	/* in place of a node: the server is migrating */

/* The marks of ports that may have quiet listeners; port 0 stands for all of them. */
#define SSI_LOCALHOST_TOLD		1	/* ssid must learn at once of each listener */
#define SSI_LOCALHOST_TRUSTED		2	/* the table has each server */
#define SSI_LOCALHOST_BALANCED		3	/* a client of the cluster addresses has no miss here */
/* The marks of any TCP port, which have a node */
#define SSI_LOCALHOST_NAMED		4	/* the port's service has the host name of this node */
#define SSI_LOCALHOST_HOSTED		5	/* the port's service runs on this node */

#define SSI_LOCALHOST_QUIET_PORTS	32768	/* no listener on a lower port is quiet */
#define SSI_LOCALHOST_CLIENT_PORTS	32768	/* an unconnected UDP socket on a lower port is a server */

/* Let the servers up to this change return from listen() or bind(), or fail there. */
#define SSI_LOCALHOST_REPORTED		_IO('L', 0x70)
#define SSI_LOCALHOST_FULL		_IO('L', 0x71)
/* Fill an array of struct ssi_localhost_client and return its length, or add one client. */
#define SSI_LOCALHOST_LIST		_IO('L', 0x72)
#define SSI_LOCALHOST_ADD		_IO('L', 0x73)
#define SSI_LOCALHOST_MAX_CLIENTS	(65536 + 4096)

struct ssi_localhost_table {
	uint32_t node;
	uint32_t addresses, ports;	/* their numbers */
	uint32_t room;			/* for this many quiet listeners */
	uint8_t prefix[12];		/* of the IPv6 aliases */
};

struct ssi_localhost_news {
	uint64_t changed;		/* the number of the last change of servers */
	uint64_t awaited;		/* the number of the last change whose caller waits */
	uint16_t misses[32];		/* the ports for which clients wait, then zeros */
};

/* A client of a UDP server. One of localhost has its node's alias, and has asked port 0. */
struct ssi_localhost_client {
	uint8_t address[16], asked[16];
	uint16_t asked_port, port;
	uint32_t age_s;
};

/* IPVS ignores packets with this mark, which is CRIU's SOCCR_MARK. */
#define SSI_CRIU_MARK			0xC114

/**
 * DOC: User-Mode Linux and its host
 *
 * The host passes descriptors of shared files on the kernel's command line.
 */

/* pauses=FD: the sum of all pauses. During a pause, the clock's reading, negated. */
struct ssi_uml_pauses {
	int64_t ns;
};

/* turns=FD: the kernels queue for their time slices in the rest of the file. */
#define SSI_UML_TURNS_SIZE	(64 * 1024)

struct ssi_uml_turns {
	uint32_t turn_ns;	/* 0 for no time slices */
};

/*
 * replay=FD[,SOCKET]: the state of a kernel that runs in virtual time. The host begins a slice by sending a byte on
 * the socket, and the kernel ends it in the same way. Times are nanoseconds since 1970.
 */
struct ssi_uml_replay {
	int64_t now_ns;		/* the kernel's clock, which the host advances between slices */
	int64_t until_ns;	/* from the host: the end of the slice */
	uint64_t seed;		/* from the host */
	int64_t wake_ns;	/* when the kernel needs its next slice, unless it gets input */
	uint64_t entries;	/* the number of system calls and faults so far */
	uint64_t digest;	/* of the registers at each entry, and of the data on the serial lines */
	int32_t pid;		/* the process that runs, or has run last */
	char name[16];
	uint32_t unused;
};

/* undo_log=UNIT,FD: this head, then an entry and the former data of each write since the last flush */
struct ssi_uml_undo_log {
	uint64_t used;		/* the number of bytes after the head */
};

struct ssi_uml_undo_entry {
	uint64_t offset, length;
};

/**
 * DOC: A virtual machine and its host
 *
 * The host's disk server offers a device whose first sector carries requests.
 */

/* lock_disk=PATH: writing this locks a byte of the host's lock file, and reading it gives the error. */
struct ssi_host_lock {
	int64_t offset;
	int32_t type;		/* F_RDLCK, F_WRLCK or F_UNLCK */
	int32_t error;		/* 0, or errno of F_SETLK */
};

#endif

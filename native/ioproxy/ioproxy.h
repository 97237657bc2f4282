/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Declarations common to the I/O proxy's files, and the headers that nearly all need: each file includes this header
 * first. main.c describes the I/O proxy.
 */
#ifndef SSI_IOPROXY_H
#define SSI_IOPROXY_H

#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <unistd.h>

#include "frame.h"

#ifndef SO_PASSRIGHTS
#define SO_PASSRIGHTS 83 /* of Linux 6.16 */
#endif

/* -- main.c ------------------------------------------------------------------------------------ */

extern int proxy_root;		   /* the mount point of the root file system */
extern const char *proxy_userland; /* the file of the user environment's mount namespace */

/* -- the loop and ssid: loop.c ----------------------------------------------------------------- */

bool listen_for_daemon(const char *path);
_Noreturn void run_loop(void);
/* Calls `happen` if something happens to a descriptor in this iteration of the loop. */
void await(int fd, short events, void (*happen)(void *what, short events), void *what);
/* Makes the loop run again after `timeout_ms` at the latest. */
void await_time(int timeout_ms);
int64_t now_ms(void);
/*
 * Frees memory after this iteration of the loop: until then callbacks may read the memory, and a loop over a list may
 * follow its `next`.
 */
void retire(void *memory);
/* Returns a descriptor's current poll() events. */
short poll_now(int fd, short events);
/* As realloc(), but aborts on failure. */
void *grow(void *place, size_t size);
/* Returns an allocated copy of `data`. */
void *copy_of(const void *data, size_t size);
/* Removes an element from a list. */
#define take_out(list, one)                        \
	do {                                       \
		typeof(one) *place_ = &(list);     \
                                                   \
		while (*place_ != (one))           \
			place_ = &(*place_)->next; \
		*place_ = (one)->next;             \
	} while (0)

/* Closes a descriptor, if there is one; returns -1. */
static inline int close_one(int fd)
{
	if (fd >= 0)
		close(fd);
	return -1;
}

/* Moves a descriptor to a high number: the kernel closes a killed process's highest ones first. */
int close_first(int fd);

/* Whether ssid has sent frames that the I/O proxy has not read yet. */
bool daemon_has_more(void);

void notify_daemon(const struct frame *head, const void *data);
/* Attaches `fd`, unless -1, to the frame, and closes `fd`. */
void notify_daemon_with(const struct frame *head, const void *data, int fd);

/* Runs the loop as an I/O helper; the I/O proxy's frames arrive on `line`. */
_Noreturn void be_helper(int line);

/* Attaches descriptors to a message; `control` has room for them. */
void attach_files(struct msghdr *message, struct cmsghdr *control, const void *fds, size_t number);
/* Sends a packet, with `fd` attached unless -1; false if the socket is full. */
bool send_packet(int to, const struct frame *head, const void *data, size_t length, int fd);
/* Receives a packet, and its descriptor or -1 in `fd`. Returns the size: -1 if no packet is
 * pending, 0 at the end. */
ssize_t receive_packet(int from, void *packet, size_t size, int *fd);

/* -- small files: ramfiles.c -------------------------------------------------------------------------- */

/* Maps `size` bytes of a file. */
void *map_file(const char *path, size_t size);
ssize_t read_file(const char *path, void *room, size_t size);
bool write_file(const char *path, const struct iovec *parts, int count);
/* Creates an empty file; false if the file exists. */
bool mark_file(const char *path);
/* Reads /proc/PID/`file` as text; false if the process is gone. */
bool read_about(pid_t pid, const char *file, char *text, size_t size);
/* Returns /proc/PID/stat from the state field on; NULL if the process is gone. */
const char *read_stat(pid_t pid);

/* -- other I/O proxies: peers.c ------------------------------------------------------------------ */

extern uint32_t own_owner;

void await_peers(void);
/* Sends the frames that ask_later() deferred; the loop calls this when idle. */
void send_late(void);
void set_peers(const struct frame_peer *peers, size_t count);
bool is_peer(uint32_t owner);
/*
 * Sends a frame about a call of this node. Without a connection the frame is lost, and renew_requests() runs once the
 * connection is up.
 */
void ask(uint32_t owner, const struct frame *head, const void *data);
/* Defers a frame until the next frame goes to `owner`. */
void ask_later(uint32_t owner, const struct frame *head);
/* Sends a frame about a call of `owner`. */
void answer_peer(uint32_t owner, const struct frame *head, const void *data);

/* -- requests of this node's processes for remote objects: channel.c --------------------------- */

bool has_channel(void);
void take_channel(int fd);
void await_channel(void);
void set_route(const struct frame *head);
/* Marks all routes as not yet announced by the new ssid. */
void forget_told(void);
/* Forwards a frame of ssid to another node. */
void ask_for_daemon(const struct frame *head, const void *data);
void take_reply(const struct frame *head, const void *data);
void take_answer(uint32_t owner, const struct frame *head, const void *data);
/* Resends the pending requests on a new connection to `owner`. */
void renew_requests(uint32_t owner);
/* Fails the requests to the dead `owner`, or keeps them for a new owner. */
void lose_requests(uint32_t owner);
/* Resends the undecided requests to a new ssid. */
void repeat_requests(void);

/* -- calls of other nodes on this node's objects: calls.c -------------------------------------- */

/* An object that another node has open. */
struct end {
	struct end *next;
	uint8_t kind;
	uint32_t owner; /* 0: any node that knows the number */
	uint64_t number;
	int fd; /* the object, or the socket to its I/O helper */
	pid_t helper;
	bool is_used;
	size_t carried; /* bytes */
	pid_t ghost;	/* of a ghost's descriptor */
	void *more;	/* data specific to the kind */
	size_t told;	/* the number of bytes of `more` that ssid receives */
	bool pending;	/* the kind's `run` is due */
	bool is_closed; /* closing one end may close another, which a loop then meets */
};

enum call_state {
	CALL_WAITS,
	CALL_REMOVES, /* done: ssid makes the other nodes forget the object */
	CALL_DONE,    /* the answer and the object's replica go after this iteration of the loop */
	CALL_ANSWERED,
	CALL_GONE,
};

struct reader {
	const unsigned char *at, *end;
};

struct call {
	struct call *next;
	struct frame head;
	enum call_state state;
	bool by_daemon, cancelled;
	const unsigned char *data; /* the call's data, later the answer's */
	size_t length;
	unsigned char *own; /* the buffer behind `data`, if the call owns a copy */
	size_t written;
	struct end *end;
	int fd; /* the descriptor on which the call waits, if any */
	short events;
	pid_t worker;  /* the child that performs the call, if any; `fd` connects to that child */
	pid_t sleeper; /* the worker of an I/O helper that performs the call */
	int64_t result;
	uint32_t value;
	uint64_t object;       /* the call's object if a new owner can recreate that object, else 0 */
	bool changes, removes; /* the call changes or removes the object */
	uint32_t remover;      /* the process that asked for the removal */
	uint32_t undoer;       /* the calling process, if its I/O helper performs the call */
	struct record *record; /* where the next I/O proxy finds the result, if anywhere */
};

/* The outcome of an operation that may have to wait. */
struct outcome {
	int64_t result;
	uint32_t value;
	size_t length;
	const void *data;
	int fd;		 /* of a worker: passed to the I/O proxy, if above 0 */
	bool would_wait; /* nothing has been done */
};

/* Performs an operation; blocks only if `waits`. */
typedef struct outcome worker_act(const struct call *call, int fd, bool waits);

enum saying { IS_SAID, IS_GONE, IS_TOO_LARGE };

struct kind {
	/* Tries a call without blocking: answers, or sets an event on which to try again. */
	void (*attempt)(struct call *call);
	/* For workers that open something: turns the descriptor into the call's answer. */
	void (*take)(struct call *call, int fd);
	/* Frees the resources behind an end's `more`. */
	void (*forget)(struct end *end);
	/* Frees what the kind has kept for a repetition of a call. */
	void (*release)(const struct call *call);
	/* For ends that work without calls: advances a pending end; may close the end. */
	void (*run)(struct end *end);
	/* Registers an end's descriptors with await_end(). */
	void (*await)(struct end *end);
	bool has_no_owners; /* any node that knows an end's number may use the end, and
			     * `attempt` finds ends itself */

	/* Cleans up after the I/O proxy has closed the ends of a dead node. */
	void (*tidy)(void);

	/* For objects that outlive this node: writes an object's replica with save_name() and save(). */
	enum saying (*describe)(uint64_t object);
	/*
	 * Recreates an object from its replica, read from `from`. Consumes all of `from` if an earlier ssid already had
	 * the object recreated.
	 */
	struct outcome (*restore)(const struct call *call, const struct frame_kept *head, struct reader *from);
	/* Removes an object that `restore` has not filled. */
	void (*discard)(uint64_t object, const char *name);
};

/* Returns a system call's result, or the negative errno. */
static inline int64_t failing(long result)
{
	return result < 0 ? -errno : result;
}

extern const struct kind file_kind, fifo_kind, device_kind, ipc_kind, queue_kind, relay_kind, socket_kind;

void begin_calls(void);
/* Runs the pending ends, and sends the deferred answers. */
void run_calls(void);
void await_calls(void);
/* During a call's first attempt: the descriptor that came with the call, or -1. */
extern int given_fd;
/* Begins, cancels or forgets a call; false for a frame of another type. */
bool serve_frame(const struct frame *head, const void *data, bool by_daemon, int fd);
void end_removal(const struct frame *head);
void drop_owner(uint32_t owner);
void report_ends(void);

void wait_for(struct call *call, int fd, short events);
void answer(struct call *call, int64_t result, const void *data, size_t length);
/* Reports the progress of a write to the caller. */
void answer_part(const struct call *call);
/* Retries the calls that wait for an end in this range to appear. */
void attempt_all(uint8_t kind, uint64_t first, uint64_t last);

/* Returns an unguessable number other than 0. */
uint64_t make_number(int bits);
struct end *find_end(uint8_t kind, uint32_t owner, uint64_t number);
/* Returns a kind's end after `before`, or its first end. */
struct end *next_end(const struct end *before, uint8_t kind);
/* Adds a copy of `like`; assigns a new number if `like.number` is 0. */
struct end *add_end(struct end like);
/* Reports an end that concerns ssid to ssid, with `fd` attached unless -1. */
void report_end(enum frame_type type, const struct end *end, int fd);
/* Makes the end pending on an event of `fd`; ignores an `fd` of -1. */
void await_end(struct end *end, int fd, short events);
void close_end(struct end *end);
void close_ends(uint8_t kind, uint64_t first, uint64_t last);

/* -- children that block in the I/O proxy's place: workers.c ----------------------------------- */

#define HELPER_NAME "ssi-holder"

extern bool is_helper;

/*
 * Makes a child die with its parent; does nothing in the I/O proxy. The kernel forgets this when a process changes its
 * IDs, so a child must call it again. An orphan would take the message or semaphore that another call is waiting for.
 */
void die_with_parent(void);
/* Cancels die_with_parent() for good, in a child that the next I/O proxy knows from a record. */
void outlive_parent(void);
/* Performs a call immediately, or in a worker if the call would block. */
void do_or_wait(struct call *call, worker_act *act, int fd);
/* Performs a call in a child, which may wait for ever, with a duplicate of `fd`. */
void begin_worker(struct call *call, worker_act *act, int fd);
/* Kills a kind's workers: for one end, or (0) for all ends. */
void end_workers(uint8_t kind, uint64_t end);
enum { TO_PROXY = 0 }; /* a descriptor of a child */
/*
 * Starts a child that runs `work` with a duplicate of `fd`; returns -1 on failure. `line` connects to the child, or is
 * -1.
 */
pid_t begin_child(void (*work)(int fd), int fd, int *line);
/* Adds an end with a new I/O helper, which gets a duplicate of `like.fd`; NULL on failure. */
struct end *begin_helper(struct end like);
/* As `like.fd`: the I/O helper has no object, and keeps a duplicate of the I/O proxy's socket to it instead. */
enum { OWN_LINE = -2 };
/* Returns that socket of an earlier I/O proxy's I/O helper; -1 on failure. */
int fetch_line(pid_t helper);
/* Returns the ghost whose descriptor an I/O helper has; 0 for any other process. */
pid_t find_ghost(pid_t helper);
/* Forwards a call to the I/O helper of its end. */
void pass_on(struct call *call);

/* -- descriptors: descriptors.c ------------------------------------------------------------------- */

/* Performs a call on a descriptor: in the I/O proxy if the descriptor never blocks, else in its I/O helper. */
void attempt_on(struct call *call, int fd);
/* Adds an end for an open file that other processes share. */
struct end *adopt(struct end like);
/* In an I/O helper: returns a descriptor for the same object that blocks as little as possible. */
int prepare_held(int fd);
/* In an I/O helper: whether reads and writes use the call's offset. */
extern bool has_offsets;

/* -- messages: messages.c ------------------------------------------------------------------------- */

void attempt_message(struct call *call);
void forget_messages(struct end *end);

/* -- callers' IDs: callers.c ------------------------------------------------------------------- */

/* The data of a call that begins with the caller's IDs. */
struct given {
	struct frame_caller caller;
	const void *groups;
	const unsigned char *data; /* the data after the groups; NULL: truncated */
	size_t length;
};

struct given read_given(const struct call *call);
/* Switches to the caller's effective credentials until become_root(). */
bool become(const struct given *given);
void become_root(const struct given *given);
/* Whether become() is in effect. */
extern bool acts_for_caller;
/* Makes these of the I/O proxy's capabilities the effective ones. */
bool use_capabilities(uint64_t capabilities);

/* -- where files are: root.c ---------------------------------------------------------------------- */

/* Opens a file by its handle, given any file of the same mount. */
int open_name(int mount, const struct ssi_file_handle *name, int flags);
/* In a child: opens directories of the user environment; false and errno if a directory is missing. */
bool open_directories(const char *const *paths, int *fds, size_t count);

/* -- objects that outlive their nodes: replicas.c ----------------------------------------------------- */

enum { MOST_KEPT = 96 * 1024 };

/* The replica being written. */
extern unsigned char saved[MOST_KEPT];
extern size_t saved_length;

/* Writes the object's name, which comes first in a replica. */
void save_name(const char *name);
/* Appends to the replica; false if the data does not fit. */
bool save(const void *data, size_t length);
/* Returns the next `length` bytes, and copies them to `to` unless NULL; NULL if fewer remain. */
const void *take_saved(struct reader *from, void *to, size_t length);
/* Gives this I/O proxy's replicas versions above `least`, and above those of the earlier I/O proxies. */
void begin_versions(uint64_t least);
/* Records the object that `restore` is about to create; false if the record was not written. */
bool begin_filling(uint8_t kind, uint64_t object, const char *name);
/* Clears that record: the object is complete, or was not created. */
void end_filling(void);
/* Removes the object that this I/O proxy or a killed one has begun to fill, if any. */
void discard_unfilled(void);

/* Records that another node has a replica of an object of this node. */
void note_copied(uint8_t kind, uint64_t object);
/* Stores the replica of a remote object, for the new owner. */
void keep_object(uint32_t owner, uint8_t kind, const void *data, size_t length);

/* -- System V IPC: ipc.c --------------------------------------------------------------------------- */

/* Whether one of the operations of a semop() has any of these flags, or (`all`) each has. */
bool have_flag(const unsigned char *operations, size_t length, int flag, bool all);

/* -- System V calls across a restart of the I/O proxy: records.c ----------------------------------- */

/* Interrupts the workers of an earlier I/O proxy, and takes over its I/O helpers. */
void begin_records(void);
/* Forgets the calls and ends the I/O helpers of all nodes that are not peers. */
void drop_lost_records(void);
/* As do_or_wait(), but answers from the record if an earlier I/O proxy has performed the call. */
void do_once(struct call *call, worker_act *act);
/* `act` calls these two around its system call, which must have no effect if it fails. `record` may be NULL. */
void record_start(struct record *record, bool in_worker);
void record_result(struct record *record, int64_t result, const void *data, size_t length);
void free_record(struct record *record);
/* Records the I/O helper of an end; false if there is no room. */
bool record_helper(const struct end *end);
/* An I/O helper calls this before each call. From then on, it outlives the I/O proxy. */
void record_serving(void);
void forget_helper(struct end *end);
/* Whether a process has used SEM_UNDO here, even if its I/O helper has been killed since. */
bool has_had_helper(uint32_t owner, uint32_t pid);
/* Frees the record of an exited process's I/O helper. */
void forget_process(uint32_t owner, uint32_t pid);

/* -- connections by named Unix sockets: unix.c ---------------------------------------------------- */

void report_links(void);
/* Drops the connections that the previous ssid left half set up: a new ssid does not know them. */
void forget_begun(void);
void check_links(void);
void await_opener(void);
/* Returns the descriptor that the I/O proxy announced to a node under this number, or -1. */
int take_told(uint32_t owner, uint64_t number);

/* -- system calls: syscalls.c --------------------------------------------------------------------- */

void take_listener(int fd);
void end_syscall(uint64_t id);
void repeat_syscalls(void);
void await_syscalls(void);

#endif

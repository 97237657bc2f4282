/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * What the parts of a porter have in common, and the headers that nearly all need: each includes this one first.
 * porter.c says what a porter is.
 */
#ifndef SSI_PORTER_H
#define SSI_PORTER_H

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
#define SO_PASSRIGHTS 83	/* of Linux 6.16 */
#endif

/* -- the loop and the node daemon: porter.c ----------------------------------------------------- */

extern int porter_root;			/* the folder where the root is mounted */
extern const char *porter_userland;	/* the file of the userland's mount namespace */

/* Calls `happen` if something happens to a descriptor in this turn of the loop. */
void await(int fd, short events, void (*happen)(void *what, short events), void *what);
/* Lets the loop turn again after so many milliseconds at the latest. */
void await_time(int within_ms);
int64_t now_ms(void);
/* Frees memory when this turn is over: who is called in it may still look there, and a loop finds the next one. */
void retire(void *memory);
/* Returns what poll() says of a descriptor at this moment. */
short poll_now(int fd, short events);
/* As realloc(), but there is always memory. */
void *grow(void *place, size_t size);
/* Returns memory with the same in it. */
void *copy_of(const void *data, size_t size);
/* Takes something out of a list. */
#define take_out(list, one) do {			\
	typeof(one) *place_ = &(list);			\
							\
	while (*place_ != (one))			\
		place_ = &(*place_)->next;		\
	*place_ = (one)->next;				\
} while (0)

/* Closes a descriptor, if there is one; returns -1. */
static inline int close_one(int fd)
{
	if (fd >= 0)
		close(fd);
	return -1;
}

/* Returns a descriptor by another number: of a process that is killed the kernel closes the highest ones first. */
int close_first(int fd);

void tell_daemon(const struct frame *head, const void *data);
/* Sends a descriptor along, if there is one, and closes it. */
void tell_daemon_with(const struct frame *head, const void *data, int fd);

/* Turns the loop for the porter, whose frames come by `line`. */
_Noreturn void be_holder(int line);

/* Has descriptors go along with a message; `control` has room for them. */
void attach_files(struct msghdr *message, struct cmsghdr *control, const void *fds, size_t number);
/* Sends a packet, with a descriptor if `fd` is none of -1; false if there is no room for it now. */
bool send_packet(int to, const struct frame *head, const void *data, size_t length, int fd);
/* Hears one, with its descriptor in `fd`, or -1. Returns its size: -1 if there is none now, 0 at the end. */
ssize_t hear_packet(int from, void *packet, size_t size, int *fd);

/* -- small files: ramfiles.c -------------------------------------------------------------------------- */

/* Returns `size` bytes of memory that are a file. */
void *map_file(const char *path, size_t size);
ssize_t read_file(const char *path, void *room, size_t size);
bool write_file(const char *path, const struct iovec *parts, int count);
/* Makes an empty one; false if there is one already. */
bool mark_file(const char *path);
/* Reads what the kernel says of a process as text; false if it is gone. */
bool read_about(pid_t pid, const char *file, char *text, size_t size);
/* Returns its /proc/PID/stat from its state on, NULL if it is gone. */
const char *read_stat(pid_t pid);

/* -- other porters: peers.c ---------------------------------------------------------------------- */

extern uint32_t own_owner;

void await_peers(void);
/* Nothing has happened for a while. */
void send_late(void);
void set_peers(const struct frame_peer *peers, size_t count);
bool is_peer(uint32_t owner);
/* Sends a frame about a call of ours; it is lost while there is no line: then renew_requests() is called. */
void ask(uint32_t owner, const struct frame *head, const void *data);
/* Sends it with the next frame that goes there. */
void ask_later(uint32_t owner, const struct frame *head);
/* Sends a frame about a call of theirs. */
void answer_peer(uint32_t owner, const struct frame *head, const void *data);

/* -- what this node's processes do to objects of others: channel.c ------------------------------- */

bool has_channel(void);
void take_channel(int fd);
void await_channel(void);
void lead(const struct frame *head);
/* Of what leads somewhere a new daemon has told nothing yet. */
void forget_told(void);
/* The daemon asks. */
void ask_for_daemon(const struct frame *head, const void *data);
void take_reply(const struct frame *head, const void *data);
void take_answer(uint32_t owner, const struct frame *head, const void *data);
/* There is a line to `owner`: it is asked again. */
void renew_requests(uint32_t owner);
/* `owner` is dead. */
void lose_requests(uint32_t owner);
/* There is a new daemon: it is asked again. */
void repeat_requests(void);

/* -- what others do to this node's objects: calls.c ---------------------------------------------- */

/* An object that another node has open. */
struct end {
	struct end *next;
	uint8_t kind;
	uint32_t owner;		/* 0: whoever knows the number */
	uint64_t number;
	int fd;			/* the object, or the line to its holder */
	pid_t holder;
	bool is_used;
	size_t carried;		/* bytes */
	pid_t ghost;		/* of a ghost's descriptor */
	void *more;		/* what else its kind has of it */
	size_t told;		/* so many bytes of that the daemon hears */
	bool stirs;		/* its kind is to look at it */
};

enum call_state {
	CALL_WAITS,
	CALL_REMOVES,		/* done: the daemon has other nodes forget the object */
	CALL_DONE,		/* its answer goes when this turn of the loop is over, with what the object is then */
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
	const unsigned char *data;	/* what was given, and then the answer's */
	size_t length;
	unsigned char *own;	/* where `data` is, if nobody else has it */
	size_t written;
	struct end *end;
	int fd;			/* what it waits for, if it does */
	short events;
	pid_t worker;		/* does it, if there is one; `fd` leads there */
	pid_t sleeper;		/* the same, of a holder */
	int64_t result;
	uint32_t value;
	uint64_t object;	/* that outlives this node; 0: it is about none */
	bool changes, removes;	/* the object is another then, or none */
	uint32_t remover;	/* the process that wants it removed */
};

/* What has come of something that may have to wait. */
struct outcome {
	int64_t result;
	uint32_t value;
	size_t length;
	const void *data;
	int fd;			/* of a worker: goes along, if it is above 0 */
	bool would_wait;	/* nothing has been done */
};

/* Does something, given whether it may wait for that. */
typedef struct outcome worker_act(const struct call *call, int fd, bool waits);

enum saying { IS_SAID, IS_GONE, IS_TOO_LARGE };

struct kind {
	/* Does what can be done without waiting: answers, or says what to wait for, and is called again. */
	void (*attempt)(struct call *call);
	/* If a worker's answer is not the call's: it has answered, perhaps with a descriptor. */
	void (*take)(struct call *call, int64_t result, int fd);
	/* Frees what `more` of an end leads to. */
	void (*forget)(struct end *end);
	/* Of ends that do something by themselves: does what can be done now, when one stirs. It may be gone then. */
	void (*run)(struct end *end);
	/* Says with await_end() what it waits for. */
	void (*await)(struct end *end);
	bool has_no_owners;	/* whoever knows an end's number may use it, and `attempt` finds ends itself */

	/* Ends have been closed as their node is dead. */
	void (*tidy)(void);

	/* If its objects outlive this node: a call has been done, and has `data` still as it was given. */
	void (*note)(struct call *call);
	/* Says with save_name() and save() what an object is. */
	enum saying (*describe)(uint64_t object);
	/* Makes an object anew of what was said of it, which it takes out of `from`. If it is there already, as a daemon
	 * before this one has had it made, it takes out all. */
	struct outcome (*restore)(const struct call *call, const struct frame_kept *head, struct reader *from);
};

/* What a system call has returned, or the negative errno. */
static inline int64_t failing(long result)
{
	return result < 0 ? -errno : result;
}

extern const struct kind file_kind, fifo_kind, device_kind, ipc_kind, queue_kind, relay_kind, socket_kind;

void begin_calls(void);
/* Does what follows from what has happened. */
void run_calls(void);
void await_calls(void);
/* While it is attempted for the first time `given_fd` is a descriptor that came along, or -1. */
extern int given_fd;
void begin_call(const struct frame *head, const void *data, bool by_daemon, int fd);
void cancel_call(const struct frame *head);
void forget_call(const struct frame *head);
void end_removal(const struct frame *head);
void drop_owner(uint32_t owner);
void tell_ends(void);

void wait_for(struct call *call, int fd, short events);
void answer(struct call *call, int64_t result, const void *data, size_t length);
/* Tells who asks how far a write has come. */
void answer_part(const struct call *call);
/* Attempts those again that wait for one of these ends to be there. */
void attempt_all(uint8_t kind, uint64_t first, uint64_t last);

/* Returns a number that nobody guesses, and none of 0. */
uint64_t make_number(int bits);
struct end *find_end(uint8_t kind, uint32_t owner, uint64_t number);
/* Returns the next one of a kind, or the first. */
struct end *next_end(const struct end *before, uint8_t kind);
/* Adds a copy; with a new number if that is 0. */
struct end *add_end(struct end like);
/* Tells the daemon of an end, if that is its affair, and sends a descriptor along, if there is one. */
void tell_end(enum frame_type type, const struct end *end, int fd);
/* The end stirs when something happens to a descriptor; -1: to none. */
void await_end(struct end *end, int fd, short events);
void close_end(struct end *end);
void close_ends(uint8_t kind, uint64_t first, uint64_t last);

/* -- who waits for the porter: workers.c ----------------------------------------------------------- */

extern bool is_holder;

/* Does a call at once, or has a worker do it. */
void do_or_wait(struct call *call, worker_act *act, int fd);
/* Has a call done by a child, which may wait for ever, with a descriptor that is like `fd`. */
void begin_worker(struct call *call, worker_act *act, int fd);
/* Ends what workers do for a kind: that for an end, or (0) all. */
void end_workers(uint8_t kind, uint64_t end);
enum { TO_PORTER = 0 };		/* a descriptor of a child */
/* Begins a child that does `work`, with a descriptor that is like `fd`; returns -1 if there is none. `line` leads to
 * it, or is -1. */
pid_t begin_child(void (*work)(int fd), int fd, int *line);
/* Adds an end that a process of its own has, which begins with a duplicate of its `fd`; NULL if there is none. */
struct end *begin_holder(struct end like);
/* Returns the ghost whose descriptor a process holds; 0 if it holds none. */
pid_t find_ghost(pid_t holder);
/* Has a call done by the holder of its end. */
void pass_on(struct call *call);

/* -- descriptors: descriptors.c ------------------------------------------------------------------- */

/* Does a call to a descriptor: one that does not wait, or in its holder. */
void attempt_on(struct call *call, int fd);
/* Adds an end for an open file that others use, too. */
struct end *adopt(struct end like);
/* In a holder: has a descriptor that waits as little as possible; returns it. */
int prepare_held(int fd);
/* In a holder: whether calls say where in the file. */
extern bool has_offsets;

/* -- messages: messages.c ------------------------------------------------------------------------- */

void attempt_message(struct call *call);
void forget_messages(struct end *end);

/* -- who calls: callers.c ------------------------------------------------------------------------- */

/* The data of a call that begins with who calls. */
struct given {
	struct frame_caller caller;
	const void *groups;
	const unsigned char *data;	/* what is behind them; NULL: it is not whole */
	size_t length;
};

struct given read_given(const struct call *call);
/* Takes the caller's effective IDs until become_root(). */
bool become(const struct given *given);
void become_root(const struct given *given);

/* -- where files are: root.c ---------------------------------------------------------------------- */

/* Opens a file by its handle, given any file of the same mount. */
int open_name(int mount, const struct file_name *name, int flags);
/* In a child: opens folders of the userland; false and errno if one is not there. */
bool open_folders(const char *const *paths, int *fds, size_t count);

/* -- objects that outlive their nodes: kept.c ----------------------------------------------------- */

enum { MOST_KEPT = 96 * 1024 };

/* What is said of an object. */
extern unsigned char saved[MOST_KEPT];
extern size_t saved_length;

/* First: what it is called. */
void save_name(const char *name);
/* Adds to it; false if there is no room for that. */
bool save(const void *data, size_t length);
/* Returns the next `length` bytes, and copies them if there is a place; NULL if there are not so many. */
const void *take_saved(struct reader *from, void *to, size_t length);
/* What is said from now on is later than this. */
void see_version(uint64_t version);

/* Another node has been told what an object of this one is. */
void note_copied(uint8_t kind, uint64_t object);
/* Keeps what an object of another node is, for its heir. */
void keep_object(uint32_t owner, uint8_t kind, const void *data, size_t length);

/* -- System V IPC: ipc.c --------------------------------------------------------------------------- */

/* Whether one of the operations of a semop() has any of these flags, or (`all`) each has. */
bool have_flag(const unsigned char *operations, size_t length, int flag, bool all);

/* -- connections by named Unix sockets: unix.c ---------------------------------------------------- */

void tell_links(void);
/* A new daemon does not know of what the one before had begun. */
void forget_begun(void);
void look_after_links(void);
void await_opener(void);
/* Returns a descriptor that a node has been told of by this number; -1 if there is none. */
int take_told(uint32_t owner, uint64_t number);

/* -- system calls: syscalls.c --------------------------------------------------------------------- */

void take_listener(int fd);
void end_syscall(uint64_t id);
void repeat_syscalls(void);
void await_syscalls(void);

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Relays: they carry the data of local processes' sockets whose other ends are on other nodes.
 *
 * A migrated process has one end of a real socket pair, and the I/O proxy has the other end. The I/O proxy carries the
 * bytes to and from the remote end, which a ghost or intermediate ghost keeps on the node where the original pair was
 * created. After a return migration, a process may bring bytes that another node read ahead. The "remote" end is then
 * the original socket, on this node. The I/O proxy creates a pair as the user that created the original pair.
 */
#include "calls.h"
#include "requests.h"
#include "messages.h"

#include <limits.h>
#include <sys/stat.h>

enum {
	PIECE = 32 * 1024,    /* the limit for one read or write */
	MOST_OUT = 64 * 1024, /* bytes on their way out; beyond this limit the writer blocks */
	MOST_SAVED = 4 * 1024 * 1024,
	NUMBER_SHIFT = 26,
	RELAY_MASK = (1 << 24) - 1,
	MOST_MOVE = 32,
};

/* Set in the numbers of relays' requests: the kernel's numbers are never so high. */
#define OURS ((uint64_t)1 << 50)

enum relay_state { RESTS = 1, RUNS = 2, FREEZES = 3, FROZEN = 4 };

enum relay_flags {
	REMOTE_ENDED = 1, /* nothing more comes from the remote end */
	NEAR_ENDED = 2,	  /* nothing more is written to the socket */
	IN_BROKEN = 4,	  /* the process no longer reads from the socket */
	OUT_BROKEN = 8,	  /* the remote end accepts nothing more */
	OUT_SHUT = 16,	  /* the remote end knows that nothing more comes */
	/* Of datagrams. There NEAR_ENDED is that the socket has been closed. */
	REMOTE_GONE = 32, /* the other end of the remote end has been closed */
	SHUT_READS = 64,  /* halves that the process has shut, which the other end does not hear */
	SHUT_WRITES = 128,
};

/*
 * A state file: this structure, the bytes on their way to the socket, and the bytes on their way
 * from the socket. Messages are as in messages.h. ssi.node.objects.relay.saved is the same in Python.
 */
struct saved_relay {
	uint32_t flags;
	uint32_t uid, gid;  /* SO_PEERCRED's */
	uint32_t type;	    /* SOCK_STREAM and so on */
	uint32_t send_room; /* SO_SNDBUF's */
	uint32_t in, out;   /* bytes */
};

/* The part of a relay that ssid knows. */
struct told_relay {
	uint64_t inode, handle;
	uint32_t state;	      /* enum relay_state */
	char move[MOST_MOVE]; /* the migration for which the relay waits or freezes */
} __attribute__((packed));

/* The state that a frozen local relay gets if its process's return migration succeeds. */
struct returned {
	struct buffer in, out;
	uint32_t flags;
	int socket; /* the process's end */
};

struct relay {
	struct told_relay told;
	struct end *end;
	struct saved_relay saved; /* without the byte counts */
	uint32_t serial;
	int near, far;	       /* far: the descriptor that keeps an end on another node open */
	uint64_t here;	       /* the number of the remote end, if on this node; a call may close that end */
	struct buffer in, out; /* bytes, or messages */
	size_t given;	       /* bytes of a message that the remote end has only partly received */
	bool in_shut, out_told, read_shut;
	struct request *reading, *writing, *telling, *watching; /* pending at the remote end */
	struct returned *returned;
	struct frame freezing; /* the call FREEZE, which may be cancelled meanwhile */
	char path[PATH_MAX];   /* of the state file */
};

/* -- bytes ------------------------------------------------------------------------------------ */

static bool is_stream(const struct relay *relay)
{
	return relay->saved.type == SOCK_STREAM;
}

static bool is_datagram(const struct relay *relay)
{
	return relay->saved.type == SOCK_DGRAM;
}

/* Receives a piece, or a message; as recv(), but 0 is the end. */
static ssize_t receive(const struct relay *relay, struct buffer *buffer, int fd)
{
	return is_stream(relay) ? receive_piece(buffer, fd, PIECE) : receive_message(buffer, fd);
}

/* Whether the buffer has data to send: the rest of a message may still be on its way. */
static bool has_some(const struct relay *relay, const struct buffer *buffer)
{
	return is_stream(relay) ? length_of(buffer) : find_message(buffer);
}

/* Whether the last message is not whole. */
static bool is_cut(const struct relay *relay, const struct buffer *buffer)
{
	struct buffer rest = *buffer;
	size_t size;

	if (is_stream(relay))
		return false;
	while ((size = find_message(&rest)))
		rest.begin += size;
	return length_of(&rest);
}

/* -- the remote end --------------------------------------------------------------------------- */

static void want(struct relay *relay, struct request **place, uint8_t operation, int64_t value, size_t size)
{
	const struct route *route = relay->here ? NULL : find_route(relay->told.handle);
	const uint64_t serial = ++relay->serial & ((1 << NUMBER_SHIFT) - 1);
	struct request *request = new_request(size);

	if (size)
		memcpy(request->packet, begin_of(&relay->out) + relay->given, size);
	request->handle = relay->told.handle;
	request->whose = relay;
	request->head = (struct frame){
		.type = FRAME_CALL,
		.kind = KIND_FILE,
		.operation = operation,
		.value = (uint32_t)value,
		.flags = is_stream(relay) ? 0 : FLAG_MESSAGES,
		.owner = relay->here ? own_owner :
			 route	     ? route->owner :
				       0,
		.id = OURS | (relay->end->number & RELAY_MASK) << NUMBER_SHIFT | serial,
		.end = relay->here ? relay->here :
		       route	   ? end_of(route, relay->told.handle) :
				     0,
		.length = (uint32_t)size,
	};
	*place = request;
	begin_request(request, REQUEST_RELAY);
	if (request->head.owner)
		send_request(request);
	else
		finish_request(request, -EIO, NULL, 0);
}

/* -- one relay -------------------------------------------------------------------------------- */

static bool has(const struct relay *relay, uint32_t flags)
{
	return relay->saved.flags & flags;
}

/* Whether the process itself had shut both halves: poll() then always reports the shutdown, and no
 * other event matters. */
static bool is_mute(const struct relay *relay)
{
	return has(relay, SHUT_READS) && has(relay, SHUT_WRITES);
}

static void give_up(struct request **place)
{
	struct request *request = *place;

	*place = NULL;
	if (!request)
		return;
	request->whose = NULL;
	cancel_request(request);
}

static void leave(int fd)
{
	(void)fd;
}

/*
 * The last close of a descriptor of /dev/ssi waits for an I/O proxy, so a child does that close. If the I/O proxy is
 * killed, the next one starts before the kernel closes these descriptors (close_first).
 */
static void let_go(int fd)
{
	int line;

	if (begin_child(leave, fd, &line) > 0)
		close(line);
	close(fd);
}

static void answer_freeze(const struct relay *relay, int64_t result)
{
	struct call *call = relay->told.state == FREEZES ? find_call(&relay->freezing) : NULL;

	if (call && call->state == CALL_WAITS)
		answer(call, result, NULL, 0);
}

static void drop_returned(struct relay *relay)
{
	if (!relay->returned)
		return;
	clear(&relay->returned->in);
	clear(&relay->returned->out);
	close(relay->returned->socket);
	free(relay->returned);
	relay->returned = NULL;
}

static void forget(struct end *end)
{
	struct relay *relay = end->more;

	give_up(&relay->reading);
	give_up(&relay->writing);
	give_up(&relay->telling);
	give_up(&relay->watching);
	answer_freeze(relay, -ESRCH);
	drop_returned(relay);
	close(relay->near);
	if (relay->here)
		close_ends(KIND_FILE, relay->here, relay->here);
	else
		let_go(relay->far);
	clear(&relay->in);
	clear(&relay->out);
}

static void clear_out(struct relay *relay)
{
	clear(&relay->out);
	relay->given = 0;
}

static void break_in(struct relay *relay)
{
	relay->saved.flags |= IN_BROKEN;
	clear(&relay->in);
}

/* Records that the remote end accepts no more of the process's data. */
static void break_out(struct relay *relay)
{
	relay->saved.flags |= OUT_BROKEN;
	clear_out(relay);
}

static void lose_far(struct relay *relay)
{
	relay->saved.flags |= REMOTE_ENDED | (is_datagram(relay) ? REMOTE_GONE : 0);
	break_out(relay);
}

/* Handles an error from writing to the remote end. */
static void fail_out(struct relay *relay, int error)
{
	/* The data that a closed peer left behind is still to be read. */
	const bool is_closed = error == ECONNREFUSED || error == ENOTCONN;

	if (is_datagram(relay) && error != EPIPE)
		relay->saved.flags |= is_closed ? REMOTE_GONE : REMOTE_GONE | REMOTE_ENDED;
	break_out(relay);
}

/* Returns the poll() events that show when the remote end accepts no more data. */
static short remote_events(const struct relay *relay)
{
	if (is_stream(relay))
		return 0;
	return POLLMSG | (has(relay, OUT_BROKEN) ? 0 : MESSAGES_REFUSED);
}

static bool watches_far(const struct relay *relay)
{
	if (is_datagram(relay))
		return !has(relay, REMOTE_GONE) && !is_mute(relay);
	return !has(relay, OUT_SHUT | OUT_BROKEN) && (!is_stream(relay) || has(relay, REMOTE_ENDED));
}

/* Handles the remote end's poll() events. */
static void see_far(struct relay *relay, short seen)
{
	if (is_datagram(relay) && !(seen & MESSAGES_REFUSED))
		relay->saved.flags |= REMOTE_GONE;
	break_out(relay);
}

/* Whether the process closed its datagram socket; the close shows before all data is read. */
static bool is_gone(const struct relay *relay)
{
	return is_datagram(relay) && poll_messages(relay->near) & MESSAGES_OVER;
}

static void fill_in(struct relay *relay)
{
	if (!relay->reading && !has_some(relay, &relay->in) && !has(relay, REMOTE_ENDED) &&
	    (!has(relay, IN_BROKEN) || is_gone(relay)))
		want(relay, &relay->reading, OPERATION_READ, PIECE, 0);
}

/* Whether the process no longer reads from the socket. */
static bool is_deaf(const struct relay *relay)
{
	if (relay->in_shut)
		return false;
	if (!is_stream(relay))
		return poll_messages(relay->near) & (MESSAGES_OVER | MESSAGES_REFUSED);
	/* The socket is closed, or shut for both reading and writing. */
	return poll_now(relay->near, 0) & POLLHUP;
}

/*
 * Whether the input has ended and the I/O proxy may signal the end: freeze() may have to take back unread messages, and
 * the socket accepts no messages after the end.
 */
static bool is_at_end(const struct relay *relay)
{
	return has(relay, REMOTE_ENDED) && !length_of(&relay->in) &&
	       (relay->saved.type != SOCK_SEQPACKET || poll_messages(relay->near) & MESSAGES_TAKEN);
}

static void pour_in(struct relay *relay)
{
	while (has_some(relay, &relay->in)) {
		const ssize_t sent =
			is_stream(relay) ? send_piece(&relay->in, relay->near) : send_message(&relay->in, relay->near);

		if (sent < 0 && is_later())
			break;
		if (sent < 0)
			break_in(relay);
	}
	if (!has(relay, IN_BROKEN) && is_deaf(relay))
		break_in(relay);
	if (!relay->in_shut && !is_datagram(relay) && is_at_end(relay)) {
		(void)shutdown(relay->near, SHUT_WR);
		relay->in_shut = true;
	}
}

static void fill_out(struct relay *relay, size_t most)
{
	const uint32_t over = NEAR_ENDED | (is_datagram(relay) ? 0 : OUT_BROKEN);
	ssize_t got = 1;

	while (got > 0 && length_of(&relay->out) < most && !has(relay, over)) {
		got = receive(relay, &relay->out, relay->near);
		if (got < 0 && !is_later()) {
			(void)shutdown(relay->near, SHUT_RD);
			relay->saved.flags |= NEAR_ENDED;
		} else if (got == 0 && (!is_datagram(relay) || is_gone(relay))) {
			relay->saved.flags |= NEAR_ENDED;
		}
		if (has(relay, OUT_BROKEN))
			clear_out(relay);
	}
}

static void pour_out(struct relay *relay)
{
	while (length_of(&relay->out) && !relay->writing) {
		const size_t length = length_of(&relay->out) - relay->given;

		/* At the start of a message the remote end discards any partial message. */
		want(relay, &relay->writing, OPERATION_WRITE, !is_stream(relay) && !relay->given,
		     length < PIECE ? length : PIECE);
	}
}

/* Records that the remote end has accepted `given` more bytes. */
static void take_given(struct relay *relay, size_t given)
{
	size_t size;

	if (is_stream(relay)) {
		consume(&relay->out, given);
		return;
	}
	relay->given += given;
	while ((size = find_message(&relay->out)) && size <= relay->given) {
		consume(&relay->out, size);
		relay->given -= size;
	}
	if (!length_of(&relay->out))
		relay->given = 0;
}

static bool is_over(const struct relay *relay)
{
	if (relay->telling)
		return false;
	/* A datagram peer learns of the close when the relay closes. */
	if (is_datagram(relay))
		return (has(relay, NEAR_ENDED) && !length_of(&relay->out)) ||
		       (has(relay, REMOTE_GONE) && !length_of(&relay->in) && has(relay, REMOTE_ENDED | IN_BROKEN));
	return (relay->in_shut || has(relay, IN_BROKEN)) && has(relay, OUT_SHUT | OUT_BROKEN);
}

static bool notify_far(struct relay *relay, int half)
{
	if (relay->telling)
		return false;
	want(relay, &relay->telling, OPERATION_SHUTDOWN, half, 0);
	return true;
}

/* Passes each side's shutdowns to the other side. */
static void pass_on_ends(struct relay *relay)
{
	if (watches_far(relay) && !relay->watching)
		want(relay, &relay->watching, OPERATION_WATCH, remote_events(relay), 0);
	if (has(relay, OUT_BROKEN) && !relay->out_told && !has(relay, REMOTE_GONE)) {
		(void)shutdown(relay->near, SHUT_RD);
		relay->out_told = true;
	}
	if (is_over(relay))
		return;
	/* The relay stays open for the last datagrams of a closed socket. */
	if (has(relay, REMOTE_GONE))
		(void)shutdown(relay->near, SSI_SHUT_AS_CLOSED);
	if (has(relay, IN_BROKEN) && !has(relay, REMOTE_ENDED) && !relay->read_shut)
		relay->read_shut = notify_far(relay, is_gone(relay) ? SSI_SHUT_AS_CLOSED : SHUT_RD);
	if (has(relay, NEAR_ENDED) && !is_datagram(relay) && !has(relay, OUT_SHUT | OUT_BROKEN) &&
	    !length_of(&relay->out) && notify_far(relay, SHUT_WR))
		relay->saved.flags |= OUT_SHUT;
}

static bool write_state(const struct relay *relay)
{
	struct saved_relay head = relay->saved;
	const struct iovec parts[] = {
		{ .iov_base = &head, .iov_len = sizeof(head) },
		{ .iov_base = relay->in.data + relay->in.begin, .iov_len = length_of(&relay->in) },
		{ .iov_base = relay->out.data + relay->out.begin, .iov_len = length_of(&relay->out) },
	};

	head.in = (uint32_t)parts[1].iov_len;
	head.out = (uint32_t)parts[2].iov_len;
	return write_file(relay->path, parts, 3);
}

/* Freezes the relay once no request is pending: no more can be written to the socket. */
static void try_freeze(struct relay *relay)
{
	if (relay->reading || relay->writing || relay->telling || relay->watching)
		return;
	/* The ghost has the rest of the message. */
	if (is_cut(relay, &relay->in) && !has(relay, REMOTE_ENDED)) {
		want(relay, &relay->reading, OPERATION_READ, PIECE, 0);
		return;
	}
	relay->given = 0;
	fill_out(relay, MOST_SAVED);
	answer_freeze(relay, write_state(relay) ? 0 : -EIO);
	relay->told.state = FROZEN;
}

/* Carries as much data as possible without waiting; may close the relay. */
static void run(struct end *end)
{
	struct relay *relay = end->more;

	if (relay->told.state == FREEZES)
		try_freeze(relay);
	if (relay->told.state != RUNS)
		return;
	pour_in(relay);
	/* No event signals that `in` is drained, so the relay requests more data immediately. */
	fill_in(relay);
	fill_out(relay, MOST_OUT);
	pour_out(relay);
	pass_on_ends(relay);
	if (is_over(relay))
		close_end(end);
}

/* -- ssid's requests --------------------------------------------------------------------------- */

static bool read_bytes(FILE *file, struct buffer *buffer, size_t size)
{
	unsigned char *place = size ? reserve_space(buffer, size) : NULL;

	if (!size)
		return true;
	if (!place || fread(place, 1, size, file) != size)
		return false;
	buffer->end += size;
	return true;
}

/* Reads a state file. */
static bool load(const struct call *call, struct saved_relay *head, struct buffer *in, struct buffer *out)
{
	struct relay like = { 0 };
	char path[PATH_MAX];
	FILE *file;
	bool whole;

	(void)snprintf(path, sizeof(path), "%.*s", (int)call->length, (const char *)call->data);
	file = fopen(path, "re");
	if (!file)
		return false;
	whole = fread(head, sizeof(*head), 1, file) == 1 && head->in <= MOST_SAVED && head->out <= MOST_SAVED &&
		read_bytes(file, in, head->in) && read_bytes(file, out, head->out);
	(void)fclose(file);
	like.saved = *head;
	return whole && !is_cut(&like, in) && !is_cut(&like, out);
}

/* The state file is in the directory of a migration, and the directory's name identifies the migration. */
static void take_path(struct relay *relay, const struct call *call)
{
	char directory[PATH_MAX], *last;

	(void)snprintf(relay->path, sizeof(relay->path), "%.*s", (int)call->length, (const char *)call->data);
	(void)strcpy(directory, relay->path);
	last = strrchr(directory, '/');
	if (last)
		*last = 0;
	(void)snprintf(relay->told.move, sizeof(relay->told.move), "%s", basename(directory));
}

/* SO_PEERCRED of both ends reports the user that makes the pair. */
static int make_pair(const struct saved_relay *head, int pair[2])
{
	const int none = 0, half = (int)(head->send_room / 2);
	int failed;

	if (setegid(head->gid) || seteuid(head->uid))
		failed = -1;
	else
		failed = socketpair(AF_UNIX, (int)head->type | SOCK_CLOEXEC, 0, pair);
	if (seteuid(0) || setegid(0))
		abort();
	if (failed)
		return failed;
	/* A relay cannot carry descriptors, so the sender must get an error. */
	(void)setsockopt(pair[1], SOL_SOCKET, SO_PASSRIGHTS, &none, sizeof(none));
	/* The kernel doubles the requested size. */
	(void)setsockopt(pair[0], SOL_SOCKET, SO_SNDBUFFORCE, &half, sizeof(half));
	return 0;
}

/* Restores the shutdown state of the socket. */
static void take_flags(struct relay *relay, uint32_t flags)
{
	relay->saved.flags |= flags;
	if (has(relay, NEAR_ENDED) || (has(relay, OUT_BROKEN) && !has(relay, REMOTE_GONE))) {
		(void)shutdown(relay->near, SHUT_RD);
		relay->out_told = true;
	}
	if (has(relay, IN_BROKEN) && !is_datagram(relay)) {
		(void)shutdown(relay->near, SHUT_WR);
		relay->in_shut = true;
	}
}

/* Creates a resting relay, and sends its new socket to ssid with the relay's description. */
static void add(struct call *call)
{
	struct relay *relay = copy_of(&(struct relay){ 0 }, sizeof(*relay));
	struct saved_relay state = { 0 };
	struct stat file;
	int pair[2] = { -1, -1 };

	if (given_fd < 0 || !load(call, &state, &relay->in, &relay->out) || make_pair(&state, pair) ||
	    fstat(pair[0], &file)) {
		clear(&relay->in);
		clear(&relay->out);
		free(relay);
		answer(call, -ENOMEM, NULL, 0);
		return;
	}
	relay->told.state = RESTS;
	relay->saved = state;
	relay->saved.flags = 0;
	relay->told.handle = (uint64_t)call->head.offset;
	relay->told.inode = file.st_ino;
	relay->near = pair[1];
	relay->far = fcntl(given_fd, F_DUPFD_CLOEXEC, 0);
	if (!relay->told.handle)
		relay->here = add_end((struct end){ .kind = KIND_FILE, .fd = relay->far })->number;
	take_path(relay, call);
	relay->end = add_end((struct end){ .kind = KIND_RELAY, .fd = -1, .more = relay });
	/* Before any shutdown: the process may still read the data already in its socket. */
	pour_in(relay);
	take_flags(relay, state.flags);
	relay->end->told = sizeof(relay->told);
	report_end(FRAME_HELD, relay->end, pair[0]);
	answer(call, (int64_t)relay->end->number, NULL, 0);
}

/* Takes back the data that the process has not received; false without memory. */
static bool take_back(struct relay *relay, int socket)
{
	struct buffer in = { 0 };
	bool whole = true;

	while (receive(relay, &in, socket) > 0)
		;
	if (length_of(&in)) {
		whole = append(&in, begin_of(&relay->in), length_of(&relay->in));
		clear(&relay->in);
		relay->in = in;
	}
	return whole;
}

/* The call comes with the process's socket, which no process uses meanwhile. ssid peeks at a stream's unread bytes. */
static void freeze(struct call *call, struct relay *relay)
{
	if (given_fd < 0 || relay->told.state != RUNS || (!is_stream(relay) && !take_back(relay, given_fd))) {
		answer(call, -ESRCH, NULL, 0);
		return;
	}
	relay->told.state = FREEZES;
	relay->freezing = call->head;
	relay->end->pending = true;
	take_path(relay, call);
	if (relay->reading)
		cancel_request(relay->reading);
	if (relay->writing)
		cancel_request(relay->writing);
	if (relay->watching)
		cancel_request(relay->watching);
}

static void resume(struct relay *relay)
{
	answer_freeze(relay, -ECANCELED);
	drop_returned(relay);
	relay->told.state = RUNS;
	relay->end->pending = true;
	memset(relay->told.move, 0, sizeof(relay->told.move));
}

static bool append_buffer(struct buffer *to, const struct buffer *from)
{
	return !length_of(from) || append(to, begin_of(from), length_of(from));
}

/*
 * The socket returns from another node: the file's input goes before the socket's unread data, and the file's output
 * after the data written to the socket. All that can fail happens here, while the migration can still be refused.
 */
static void prepare_return(struct call *call, struct relay *relay)
{
	struct buffer out = { 0 };
	struct saved_relay state = { 0 };
	struct returned *returned = copy_of(&(struct returned){ 0 }, sizeof(*returned));
	bool whole;

	drop_returned(relay);
	relay->returned = returned;
	returned->socket = fcntl(given_fd, F_DUPFD_CLOEXEC, 0);
	whole = returned->socket >= 0 && relay->told.state == FROZEN && load(call, &state, &returned->in, &out) &&
		take_back(relay, given_fd) && append_buffer(&returned->in, &relay->in) &&
		append_buffer(&returned->out, &relay->out) && append_buffer(&returned->out, &out);
	returned->flags = state.flags;
	clear(&out);
	if (!whole)
		drop_returned(relay);
	answer(call, whole ? 0 : -EIO, NULL, 0);
}

/* Resumes a frozen relay with the state that prepare_return() has made. */
static void give_back(struct relay *relay)
{
	struct returned *returned = relay->returned;
	const struct buffer in = relay->in, out = relay->out;

	relay->in = returned->in;
	relay->out = returned->out;
	returned->in = in;
	returned->out = out;
	take_flags(relay, returned->flags & NEAR_ENDED);
	if (returned->flags & SHUT_READS)
		(void)shutdown(returned->socket, SHUT_RD);
	if (returned->flags & SHUT_WRITES)
		(void)shutdown(returned->socket, SHUT_WR);
	resume(relay);
}

static void attempt(struct call *call)
{
	struct end *end = call->end;
	struct relay *relay = end ? end->more : NULL;

	/* The relay may close during the call. */
	call->end = NULL;
	if (call->head.operation == OPERATION_OPEN) {
		add(call);
		return;
	}
	if (!relay) {
		answer(call, -ESRCH, NULL, 0);
		return;
	}
	switch (call->head.operation) {
	case OPERATION_FREEZE:
		freeze(call, relay);
		return;
	case OPERATION_PREPARE_RETURN:
		prepare_return(call, relay);
		return;
	case OPERATION_GIVE_BACK:
		if (relay->returned)
			give_back(relay);
		break;
	case OPERATION_CONTINUE:
		if (relay->told.state != RUNS)
			resume(relay);
		break;
	case OPERATION_CLOSE:
		close_end(end);
		break;
	default:
		break;
	}
	answer(call, 0, NULL, 0);
}

/* -- answers ------------------------------------------------------------------------------------ */

static bool is_interrupted(int64_t result)
{
	return result == -EINTR || result == -EAGAIN;
}

static void on_written(struct relay *relay, int64_t result, size_t asked)
{
	if (result >= 0)
		take_given(relay, (size_t)result);
	else if (!is_interrupted(result))
		fail_out(relay, (int)-result);
	/* The remote end has discarded its partial message. */
	if (result < (int64_t)asked)
		relay->given = 0;
}

static void on_read(struct relay *relay, int64_t result, const void *data, size_t length)
{
	if (result == 0)
		relay->saved.flags |= REMOTE_ENDED;
	else if (result > 0 ? !append(&relay->in, data, length) : !is_interrupted(result))
		lose_far(relay);
	if (has(relay, IN_BROKEN))
		clear(&relay->in);
}

/* Records an answer; the relay continues in the next iteration of the loop. */
void answer_relay(const struct request *request, int64_t result, const void *data, size_t length)
{
	struct relay *relay = request->whose;

	if (!relay)
		return;
	relay->end->pending = true;
	if (request == relay->reading) {
		relay->reading = NULL;
		on_read(relay, result, data, length);
	} else if (request == relay->writing) {
		relay->writing = NULL;
		on_written(relay, result, request->length);
	} else if (request == relay->watching) {
		relay->watching = NULL;
		if (!is_interrupted(result))
			see_far(relay, result < 0 ? 0 : (short)result);
	} else {
		relay->telling = NULL;
	}
}

/* -- waiting ------------------------------------------------------------------------------------ */

static void await_relay(struct end *end)
{
	const struct relay *relay = end->more;
	const bool full = length_of(&relay->out) >= MOST_OUT;
	short events = 0;

	if (relay->told.state != RUNS)
		return;
	if (has_some(relay, &relay->in))
		events |= POLLOUT;
	if (!has(relay, NEAR_ENDED) && !full && !relay->out_told)
		events |= POLLIN;
	if (is_datagram(relay) && !has(relay, NEAR_ENDED) && !full)
		events |= POLLMSG;
	if (!is_stream(relay) && !has(relay, IN_BROKEN) && !relay->in_shut)
		events |= POLLMSG | MESSAGES_REFUSED;
	if (relay->saved.type == SOCK_SEQPACKET && has(relay, REMOTE_ENDED) && !length_of(&relay->in) &&
	    !relay->in_shut)
		events |= POLLMSG | MESSAGES_TAKEN;
	/* Without events poll() still reports a close, unless the socket already looks closed. */
	if (events || (!relay->in_shut && !has(relay, IN_BROKEN)))
		await_end(end, relay->near, events);
}

const struct kind relay_kind = {
	.attempt = attempt,
	.forget = forget,
	.run = run,
	.await = await_relay,
	.has_no_owners = true,
};

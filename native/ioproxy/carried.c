/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Carries the data of a named Unix socket's connection between the local socket and the TCP connection to the other I/O
 * proxy. A child, the opener, opens the files that are passed. Streams stay on their node, and become devices for the
 * receiving node (device.c).
 */
#include "links.h"

#include <signal.h>

enum {
	PIECE = 64 * 1024,	   /* the most bytes of a stream in one read */
	MOST_MESSAGE = 448 * 1024, /* the capacity of a socket's buffer */
	MOST_PASSES = 8,	   /* for one link, before the others are served */
	OWNERS_NODE = 0xff,	   /* the bits of an owner that are the node's number */
};

enum step { CONTINUES, WAITS, ENDS };

static int opener = -1;
static pid_t opener_pid;
static bool opener_is_asked;

size_t count_files(const struct buffer *files)
{
	return length_of(files) / sizeof(int);
}

void close_files(struct buffer *files, size_t count)
{
	const int *fds = (const void *)begin_of(files);

	for (size_t i = 0; i < count; i++)
		close(fds[i]);
	consume(files, count * sizeof(*fds));
}

/* Returns the limit for the data of one frame. */
static size_t most_of(const struct link *link)
{
	return link->type == SOCK_STREAM ? PIECE : MOST_MESSAGE;
}

/* -- to the other node ------------------------------------------------------------------------ */

static void put_frame(struct link *link, enum unix_frame_kind kind, uint32_t length)
{
	const struct unix_frame frame = { .kind = kind, .length = length };

	if (link->state == CARRIED && !append(&link->out, &frame, sizeof(frame)))
		abort();
}

void begin_closing(struct link *link)
{
	put_frame(link, UNIX_CLOSED, 0);
	link->state = CLOSING;
	link->local = close_one(link->local);
}

static void flush(struct link *link)
{
	while (length_of(&link->out) && !link->line_mute)
		if (send_piece(&link->out, link->line) < 0) {
			if (is_later())
				return;
			link->line_mute = true;
		}
	clear(&link->out);
}

/* A descriptor must not get lost silently: the reader gets end of file instead. */
static void give_up(struct link *link, const char *what, int error)
{
	(void)fprintf(stderr, "porter: cannot forward a descriptor: %s: %s\n", what, strerror(error));
	begin_closing(link);
}

/* Inserts the descriptions of the last `count` files before the message in `out`. */
static bool send_files(struct link *link, const int *fds, size_t count)
{
	const uint64_t first = link->first + count_files(&link->held) - count;
	struct unix_frame frame = { .kind = UNIX_FILE };
	struct buffer message = link->out;
	bool is_told = true;

	link->out = (struct buffer){ 0 };
	for (size_t i = 0; i < count && is_told; i++) {
		struct unix_told told;

		frame.length = (uint32_t)describe_file(fds[i], first + i, &told);
		is_told = frame.length && append(&link->out, &frame, sizeof(frame)) &&
			  append(&link->out, &told, frame.length);
	}
	is_told = is_told && append(&link->out, begin_of(&message), length_of(&message));
	if (!is_told)
		clear(&link->out);
	clear(&message);
	return is_told;
}

/* Takes the credentials and descriptors of the message in `out`. */
static void take_rights(struct link *link, struct msghdr *message)
{
	const bool is_cut = message->msg_flags & MSG_CTRUNC;
	/* Any process that knows the socket's name may send: only the client's user counts. */
	bool is_theirs = link->type == SOCK_DGRAM;
	struct ucred sender;
	int fds[MOST_FILES];
	size_t count = 0;

	for (struct cmsghdr *head = CMSG_FIRSTHDR(message); head; head = CMSG_NXTHDR(message, head)) {
		const size_t here = (head->cmsg_len - CMSG_LEN(0)) / sizeof(*fds);

		if (is_theirs && head->cmsg_type == SCM_CREDENTIALS) {
			memcpy(&sender, CMSG_DATA(head), sizeof(sender));
			is_theirs = sender.uid != link->client.uid;
		} else if (head->cmsg_type == SCM_RIGHTS && here <= MOST_FILES - count) {
			memcpy(fds + count, CMSG_DATA(head), here * sizeof(*fds));
			count += here;
		}
	}
	if (is_theirs || is_cut || !append(&link->held, fds, count * sizeof(*fds))) {
		for (size_t i = 0; i < count; i++)
			close(fds[i]);
		clear(&link->out);
		if (!is_theirs)
			give_up(link, "taken", is_cut ? EMFILE : ENOMEM);
	} else if (count && !send_files(link, fds, count)) {
		give_up(link, "described", EIO);
	}
}

/* Reads one piece from the local socket; returns whether the link made progress. */
static bool fill_out(struct link *link)
{
	union {
		struct cmsghdr head;
		char room[CMSG_SPACE(sizeof(struct ucred)) + CMSG_SPACE(MOST_FILES * sizeof(int))];
	} control;
	struct unix_frame frame = { .kind = UNIX_DATA };
	struct iovec part = { .iov_len = most_of(link) };
	struct msghdr message = {
		.msg_iov = &part,
		.msg_iovlen = 1,
		.msg_control = &control,
		.msg_controllen = sizeof(control),
	};
	unsigned char *place;
	ssize_t got;

	if (length_of(&link->out) || link->local_ended || count_files(&link->held) > MOST_HELD)
		return false;
	place = reserve_space(&link->out, sizeof(frame) + part.iov_len);
	if (!place)
		abort();
	part.iov_base = place + sizeof(frame);
	got = recvmsg(link->local, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
	if (got < 0 && is_later()) {
		clear(&link->out);
		if (link->finishes || (link->process >= 0 && poll_now(link->process, POLLIN)))
			begin_closing(link);
		return false;
	}
	if (got < 0 || (!got && !message.msg_controllen &&
			(link->type == SOCK_STREAM ||
			 (link->type == SOCK_SEQPACKET && poll_now(link->local, POLLRDHUP) & POLLRDHUP)))) {
		link->local_ended = true;
		put_frame(link, UNIX_WRITE_ENDED, 0);
		return true;
	}
	frame.length = (uint32_t)got;
	memcpy(place, &frame, sizeof(frame));
	link->out.end += sizeof(frame) + frame.length;
	take_rights(link, &message);
	return true;
}

/* Tells which files the other side need not keep open any more, once there is room. */
static bool send_opened(struct link *link)
{
	if (!link->opened || length_of(&link->out))
		return false;
	put_frame(link, UNIX_OPENED, link->opened);
	link->opened = 0;
	return true;
}

/* -- files that come -------------------------------------------------------------------------- */

static void end_opener(void)
{
	if (opener < 0)
		return;
	opener = close_one(opener);
	(void)kill(opener_pid, SIGKILL);
}

/* Asks the opener for the file announced first in `in`. */
static bool send_to_opener(const struct link *link)
{
	const unsigned char *told = begin_of(&link->in) + sizeof(struct unix_frame);
	struct unix_frame frame;

	memcpy(&frame, begin_of(&link->in), sizeof(frame));
	/* The previous opener may have been killed. */
	for (int i = 0; i < 2; i++) {
		if (opener < 0)
			opener_pid = begin_child(be_opener, proxy_root, &opener);
		if (opener >= 0 && send(opener, told, frame.length, MSG_NOSIGNAL) >= 0)
			return true;
		end_opener();
	}
	return false;
}

/* The opener opens one file at a time. */
static void ask_opener(void)
{
	for (struct link *link = next_link(NULL); link && !opener_is_asked; link = next_link(link)) {
		if (link->opens != TO_OPEN || link->state != CARRIED)
			continue;
		opener_is_asked = send_to_opener(link);
		link->opens = opener_is_asked ? OPENING : OPENS_NONE;
		if (!opener_is_asked)
			give_up(link, "opened", EAGAIN);
	}
}

/* Receives an opened file; gives up the pending request if the opener has died. */
static void on_opener(void *what, short events)
{
	struct link *link = next_link(NULL);
	struct frame opened;
	int error = ECHILD, fd;
	const ssize_t got = receive_packet(opener, &opened, sizeof(opened), &fd);

	(void)what;
	(void)events;
	/* A new opener has been started since poll(). */
	if (got < 0)
		return;
	if (!got)
		end_opener();
	else
		error = opened.result ? (int)-opened.result : fd < 0 ? EMFILE : 0;
	/* The link may have ended meanwhile. */
	while (link && link->opens != OPENING)
		link = next_link(link);
	opener_is_asked = false;
	if (link)
		link->opens = OPENS_NONE;
	if (link && link->state == CARRIED) {
		struct unix_frame frame;

		memcpy(&frame, begin_of(&link->in), sizeof(frame));
		consume(&link->in, sizeof(frame) + frame.length);
		link->opened++;
		if (!error && !append(&link->come, &fd, sizeof(fd)))
			abort();
		if (error)
			give_up(link, "opened", error);
		link->end->pending = true;
	} else if (fd >= 0) {
		close(fd);
	}
	ask_opener();
}

void await_opener(void)
{
	if (opener >= 0)
		await(opener, POLLIN, on_opener, NULL);
}

/* Starts to open a file once its whole description has arrived. */
static enum step begin_file(struct link *link, const struct unix_frame *frame)
{
	unsigned char *told = link->in.data + link->in.begin + sizeof(*frame);
	struct unix_passed passed;

	if (frame->length < sizeof(passed) || frame->length > sizeof(struct unix_told) ||
	    count_files(&link->come) == MOST_FILES)
		return ENDS;
	if (length_of(&link->in) < sizeof(*frame) + frame->length)
		return WAITS;
	memcpy(&passed, told, sizeof(passed));
	if (passed.file.words > sizeof(passed.file.handle) / sizeof(passed.file.handle[0]))
		return ENDS;
	passed.node = link->owner & OWNERS_NODE;
	memcpy(told, &passed, sizeof(passed));
	link->opens = TO_OPEN;
	ask_opener();
	return CONTINUES;
}

/* -- from the other node ---------------------------------------------------------------------- */

static bool fill_in(struct link *link)
{
	ssize_t got;

	if (link->in_waits || link->opens || link->line_ended)
		return false;
	got = receive_piece(&link->in, link->line, most_of(link));
	if (got < 0 && is_later())
		return false;
	link->line_ended = got <= 0;
	return true;
}

/* Sends the first `size` bytes of data, with their files, to the local socket; returns the number
 * of bytes consumed. */
static size_t give(struct link *link, size_t size)
{
	union {
		struct cmsghdr head;
		char room[CMSG_SPACE(MOST_FILES * sizeof(int))];
	} control = { 0 };
	struct iovec part = { .iov_base = link->in.data + link->in.begin + sizeof(struct unix_frame), .iov_len = size };
	struct msghdr message = { .msg_iov = &part, .msg_iovlen = 1 };
	const size_t files = count_files(&link->come);
	ssize_t sent;
	int error;

	attach_files(&message, &control.head, begin_of(&link->come), files);
	sent = link->in_broken ? 0 : sendmsg(link->local, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
	error = sent < 0 ? errno : 0;
	if (sent < 0 && is_later()) {
		link->in_waits = true;
		return 0;
	}
	close_files(&link->come, files);
	if (link->in_broken || (link->type == SOCK_DGRAM && error == EMSGSIZE))
		return size;
	if (sent >= 0)
		return (size_t)sent;
	/* The receiver accepts no descriptors. */
	if (error == EPERM && files) {
		give_up(link, "given", error);
		return size;
	}
	link->in_broken = true;
	put_frame(link, UNIX_READ_ENDED, 0);
	return size;
}

static enum step give_data(struct link *link, struct unix_frame frame)
{
	struct buffer *in = &link->in;
	const size_t come = length_of(in) - sizeof(frame), size = come < frame.length ? come : frame.length;
	size_t done;

	if (frame.length > most_of(link))
		return ENDS;
	/* A message, or data that carries files, must arrive in one piece, as sent. */
	if (size < frame.length && (!size || link->type != SOCK_STREAM || length_of(&link->come)))
		return WAITS;
	done = give(link, size);
	if (link->in_waits)
		return WAITS;
	if (done == frame.length) {
		consume(in, sizeof(frame) + done);
		return CONTINUES;
	}
	/* The rest gets a head of its own. */
	in->begin += done;
	frame.length -= (uint32_t)done;
	memcpy(in->data + in->begin, &frame, sizeof(frame));
	return CONTINUES;
}

/* Handles the first frame in `in`. */
static enum step obey_frame(struct link *link, struct unix_frame frame)
{
	switch (frame.kind) {
	case UNIX_DATA:
		return give_data(link, frame);
	case UNIX_FILE:
		return begin_file(link, &frame);
	case UNIX_WRITE_ENDED:
		(void)shutdown(link->local, SHUT_WR);
		break;
	case UNIX_READ_ENDED:
		(void)shutdown(link->local, SHUT_RD);
		link->local_ended = true;
		break;
	case UNIX_OPENED:
		if (frame.length > count_files(&link->held))
			return ENDS;
		close_files(&link->held, frame.length);
		link->first += frame.length;
		break;
	default:
		return ENDS;
	}
	consume(&link->in, sizeof(frame));
	return CONTINUES;
}

/* Handles the received frames; returns false if the link has ended. */
static bool deliver(struct link *link)
{
	enum step step = CONTINUES;
	struct unix_frame frame;

	link->in_waits = false;
	while (step == CONTINUES && !link->opens && link->state == CARRIED && length_of(&link->in) >= sizeof(frame)) {
		memcpy(&frame, begin_of(&link->in), sizeof(frame));
		step = obey_frame(link, frame);
	}
	return step != ENDS;
}

/* -- both ------------------------------------------------------------------------------------- */

static bool is_over(struct link *link)
{
	if (link->type == SOCK_DGRAM)
		return link->in_broken;
	return link->local_ended && !length_of(&link->out) && poll_now(link->local, 0) & POLLHUP;
}

/* The local socket is closed: discards incoming data until the other I/O proxy closes the connection. */
static void finish(struct link *link)
{
	ssize_t got;

	flush(link);
	if (!length_of(&link->out))
		(void)shutdown(link->line, SHUT_WR);
	do {
		clear(&link->in);
		got = receive_piece(&link->in, link->line, PIECE);
	} while (got > 0);
	if (!got || !is_later())
		close_end(link->end);
}

void run_link(struct link *link)
{
	bool continues = true;

	for (int pass = 0; continues && pass < MOST_PASSES && link->state == CARRIED; pass++) {
		continues = fill_in(link);
		if (!deliver(link) || (link->state == CARRIED && link->line_ended && !link->in_waits && !link->opens)) {
			close_end(link->end);
			return;
		}
		if (link->state != CARRIED)
			break;
		continues |= send_opened(link);
		continues |= fill_out(link);
		flush(link);
		if (link->state == CARRIED && is_over(link))
			begin_closing(link);
	}
	if (link->state == CLOSING)
		finish(link);
}

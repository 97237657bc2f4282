/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The TCP connections between this I/O proxy and those of other nodes.
 *
 * An I/O proxy connects to each node that it calls, and answers come back on the same connection. It accepts only a
 * node that ssid has announced, and that presents the credential which both ssids derive from the cluster's key. It
 * reopens a broken connection until ssid reports the node lost.
 */
#include "ioproxy.h"
#include "buffer.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <netinet/tcp.h>

enum {
	MOST_GUESTS = 16, /* connections not yet accepted */
	GREET_S = 10,	  /* the time that a connecting node has to identify itself */
	AGAIN_MS = 20,
	LATER_MS = 20,
	RESERVED = 1024,	/* only root may take ports below */
	LEAST_READ = 64 * 1024, /* the least room for one read */
	/* A connection's buffer holds several pieces of the largest frame before its contents have to move. */
	LINE_ROOM = 2 * (sizeof(struct frame) + FRAME_MOST_DATA),
};

/* A stream that carries frames both ways. Unsent bytes wait in `out`. */
struct line {
	int fd; /* -1: not connected */
	struct buffer in, out;
};

struct peer {
	struct peer *next;
	struct frame_peer about;
	struct line there; /* for this node's calls */
	struct line here;  /* for the peer's calls */
	bool wanted, connecting;
	int64_t again_ms; /* when a connection is tried again */
	bool is_late;	  /* the frames queued in `there` go with the next frame, or when the loop is idle */
};

uint32_t own_owner;

static struct peer *peers;
static int listener = -1;
static uint32_t own_address;

static struct peer *find_peer(uint32_t owner)
{
	struct peer *peer = peers;

	while (peer && peer->about.owner != owner)
		peer = peer->next;
	return peer;
}

bool is_peer(uint32_t owner)
{
	return owner == own_owner || find_peer(owner);
}

/* Compares two credentials in constant time. */
static bool is_same(const unsigned char *one, const unsigned char *other)
{
	unsigned char differing = 0;

	for (size_t i = 0; i < FRAME_TOKEN; i++)
		differing |= one[i] ^ other[i];
	return !differing;
}

/* Lets a full piece go in one round trip: the kernel's initial buffers would need several. */
static void set_up(int fd)
{
	const int yes = 1, room = 2 * FRAME_MOST_DATA;

	(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof(yes));
	(void)setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &room, sizeof(room));
	(void)setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &room, sizeof(room));
}

/* -- frames on a connection -------------------------------------------------------------------- */

static void line_drop(struct line *line)
{
	line->fd = close_one(line->fd);
	clear(&line->in);
	clear(&line->out);
}

/* Ignores errors: line_receive() detects a broken connection. */
static void line_flush(struct line *line)
{
	while (length_of(&line->out) && send_piece(&line->out, line->fd) >= 0)
		;
}

/* Adds a frame of which the first `sent` bytes have gone. */
static void line_add(struct line *line, const struct frame *head, const void *data, size_t sent)
{
	const size_t of_head = sent < sizeof(*head) ? sent : sizeof(*head), of_data = sent - of_head;

	if (!append(&line->out, (const char *)head + of_head, sizeof(*head) - of_head) ||
	    (head->length && !append(&line->out, (const char *)data + of_data, head->length - of_data)))
		abort();
}

static void line_send(struct line *line, const struct frame *head, const void *data)
{
	const size_t before = length_of(&line->out);
	struct iovec parts[] = {
		{ .iov_base = line->out.data + line->out.begin, .iov_len = before },
		{ .iov_base = (void *)(uintptr_t)head, .iov_len = sizeof(*head) },
		{ .iov_base = (void *)(uintptr_t)data, .iov_len = head->length },
	};
	const struct msghdr message = { .msg_iov = parts, .msg_iovlen = 3 };
	const ssize_t sent = sendmsg(line->fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL);
	const size_t gone = sent < 0 ? 0 : (size_t)sent;

	consume(&line->out, gone < before ? gone : before);
	if (gone < before + sizeof(*head) + head->length)
		line_add(line, head, data, gone < before ? 0 : gone - before);
}

/* Handles the events of poll(), and calls `take` with each frame; false if the connection is closed. */
static bool line_receive(struct line *line, short events, uint32_t owner,
			 bool (*take)(uint32_t owner, const struct frame *head, const unsigned char *data))
{
	struct frame head;
	unsigned char *place;
	ssize_t got;

	if (line->fd >= 0 && events & POLLOUT)
		line_flush(line);
	if (line->fd < 0 || !(events & ~POLLOUT))
		return true;
	place = reserve_space(&line->in, line->in.room ? LEAST_READ : LINE_ROOM);
	if (!place)
		abort();
	got = recv(line->fd, place, line->in.room - line->in.end, MSG_DONTWAIT);
	if (got < 0 && is_later())
		return true;
	if (got <= 0)
		return false;
	line->in.end += (size_t)got;
	while (length_of(&line->in) >= sizeof(head)) {
		memcpy(&head, begin_of(&line->in), sizeof(head));
		if (head.length > FRAME_MOST_DATA)
			return false;
		if (length_of(&line->in) < sizeof(head) + head.length)
			break;
		if (!take(owner, &head, begin_of(&line->in) + sizeof(head)))
			return false;
		line->in.begin += sizeof(head) + head.length;
	}
	if (!length_of(&line->in))
		line->in.begin = line->in.end = 0;
	return true;
}

/* -- outgoing connections ---------------------------------------------------------------------- */

static void lose_line(struct peer *peer)
{
	line_drop(&peer->there);
	peer->connecting = false;
	peer->again_ms = now_ms() + AGAIN_MS;
}

static void begin_line(struct peer *peer)
{
	struct sockaddr_in own = { .sin_family = AF_INET, .sin_addr.s_addr = own_address };
	const struct sockaddr_in address = {
		.sin_family = AF_INET,
		.sin_port = htons(FRAME_PORT),
		.sin_addr.s_addr = peer->about.address,
	};
	const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	peer->there.fd = fd;
	peer->connecting = true;
	set_up(fd);
	if (fd < 0 || bindresvport(fd, &own) ||
	    (connect(fd, (const struct sockaddr *)&address, sizeof(address)) && errno != EINPROGRESS))
		lose_line(peer);
}

static void end_connect(struct peer *peer)
{
	struct frame_hello hello = { .version = FRAME_VERSION, .owner = own_owner };
	const struct frame head = { .type = FRAME_HELLO, .length = sizeof(hello) };
	socklen_t size = sizeof(int);
	int error = 0;

	if (getsockopt(peer->there.fd, SOL_SOCKET, SO_ERROR, &error, &size) || error) {
		lose_line(peer);
		return;
	}
	peer->connecting = false;
	memcpy(hello.token, peer->about.ours, sizeof(hello.token));
	line_send(&peer->there, &head, &hello);
	renew_requests(peer->about.owner);
}

static bool take_there(uint32_t owner, const struct frame *head, const unsigned char *data)
{
	if (head->type != FRAME_ANSWER && head->type != FRAME_PART)
		return false;
	take_answer(owner, head, data);
	return true;
}

static void on_outgoing(void *what, short events)
{
	struct peer *peer = what;

	if (peer->connecting)
		end_connect(peer);
	else if (!line_receive(&peer->there, events, peer->about.owner, take_there))
		lose_line(peer);
}

/* -- incoming connections ---------------------------------------------------------------------- */

/* A call belongs to the connection's peer, whatever owner the frame gives. */
static bool take_here(uint32_t owner, const struct frame *head, const unsigned char *data)
{
	struct frame theirs = *head;

	theirs.owner = owner;
	return serve_frame(&theirs, data, false, -1);
}

static void on_incoming(void *what, short events)
{
	struct peer *peer = what;

	if (!line_receive(&peer->here, events, peer->about.owner, take_here))
		line_drop(&peer->here);
}

/* Reads the HELLO frame; the kernel defers accept() until data arrives. NULL: refused. */
static struct peer *greet(int fd, const struct sockaddr_in *address)
{
	struct {
		struct frame head;
		struct frame_hello hello;
	} said;
	struct peer *peer;

	/* HELLO fits in the first TCP segment. */
	if (ntohs(address->sin_port) >= RESERVED || recv(fd, &said, sizeof(said), MSG_DONTWAIT) != sizeof(said))
		return NULL;
	peer = find_peer(said.hello.owner);
	if (!peer || said.head.type != FRAME_HELLO || said.hello.version != FRAME_VERSION ||
	    address->sin_addr.s_addr != peer->about.address || !is_same(said.hello.token, peer->about.theirs))
		return NULL;
	return peer;
}

static void take_guest(void *what, short events)
{
	struct sockaddr_in address = { 0 };
	socklen_t size = sizeof(address);
	const int fd = accept4(listener, (struct sockaddr *)&address, &size, SOCK_CLOEXEC | SOCK_NONBLOCK);
	struct peer *peer = fd < 0 ? NULL : greet(fd, &address);

	(void)what;
	(void)events;
	if (peer) {
		line_drop(&peer->here);
		peer->here.fd = fd;
	} else if (fd >= 0) {
		close(fd);
	}
}

static void listen_at(uint32_t address)
{
	const struct sockaddr_in own = {
		.sin_family = AF_INET,
		.sin_port = htons(FRAME_PORT),
		.sin_addr.s_addr = address,
	};
	const int yes = 1, most_s = GREET_S;

	own_address = address;
	listener = close_first(socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
	set_up(listener);
	if (listener < 0 || setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof(yes)) ||
	    setsockopt(listener, IPPROTO_TCP, TCP_DEFER_ACCEPT, &most_s, sizeof(most_s)) ||
	    bind(listener, (const struct sockaddr *)&own, sizeof(own)) || listen(listener, MOST_GUESTS)) {
		(void)fprintf(stderr, "porter: port %d: %s\n", FRAME_PORT, strerror(errno));
		exit(1);
	}
}

/* -- the list of peers ------------------------------------------------------------------------- */

static bool is_among(uint32_t owner, const struct frame_peer *list, size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (list[i].owner == owner)
			return true;
	return false;
}

static void end_peer(struct peer *peer)
{
	take_out(peers, peer);
	line_drop(&peer->there);
	line_drop(&peer->here);
	retire(peer);
	drop_owner(peer->about.owner);
	lose_requests(peer->about.owner);
}

void set_peers(const struct frame_peer *list, size_t count)
{
	if (!count)
		return;
	own_owner = list[0].owner;
	if (listener < 0)
		listen_at(list[0].address);
	for (struct peer *peer = peers; peer; peer = peer->next)
		if (!is_among(peer->about.owner, list, count))
			end_peer(peer);
	for (size_t i = 1; i < count; i++) {
		const struct peer peer = { .next = peers, .about = list[i], .there.fd = -1, .here.fd = -1 };

		if (!find_peer(list[i].owner))
			peers = copy_of(&peer, sizeof(peer));
	}
	drop_lost_records();
}

void ask(uint32_t owner, const struct frame *head, const void *data)
{
	struct peer *peer = find_peer(owner);

	if (owner == own_owner) {
		(void)take_here(owner, head, data);
	} else if (peer) {
		peer->wanted = true;
		peer->is_late = false;
		if (peer->there.fd >= 0 && !peer->connecting)
			line_send(&peer->there, head, data);
	}
}

void ask_later(uint32_t owner, const struct frame *head)
{
	struct peer *peer = find_peer(owner);

	if (owner == own_owner) {
		ask(owner, head, NULL);
	} else if (peer && peer->there.fd >= 0 && !peer->connecting) {
		if (!length_of(&peer->there.out))
			peer->is_late = true;
		line_add(&peer->there, head, "", 0);
	}
}

void answer_peer(uint32_t owner, const struct frame *head, const void *data)
{
	struct peer *peer = find_peer(owner);

	if (owner == own_owner)
		take_answer(owner, head, data);
	else if (peer && peer->here.fd >= 0)
		line_send(&peer->here, head, data);
}

/* -- waiting --------------------------------------------------------------------------------------- */

static short events_of(const struct line *line)
{
	return (short)(length_of(&line->out) ? POLLIN | POLLOUT : POLLIN);
}

static void await_there(struct peer *peer)
{
	if (peer->there.fd < 0 && peer->wanted && now_ms() >= peer->again_ms)
		begin_line(peer);
	if (peer->there.fd >= 0)
		await(peer->there.fd,
		      peer->connecting ? POLLOUT :
		      peer->is_late    ? POLLIN :
					 events_of(&peer->there),
		      on_outgoing, peer);
	else if (peer->wanted)
		await_time(AGAIN_MS);
	if (peer->is_late)
		await_time(LATER_MS);
}

void send_late(void)
{
	for (struct peer *peer = peers; peer; peer = peer->next) {
		if (peer->is_late)
			line_flush(&peer->there);
		peer->is_late = false;
	}
}

void await_peers(void)
{
	if (listener >= 0)
		await(listener, POLLIN, take_guest, NULL);
	for (struct peer *peer = peers; peer; peer = peer->next) {
		await_there(peer);
		if (peer->here.fd >= 0)
			await(peer->here.fd, events_of(&peer->here), on_incoming, peer);
	}
}

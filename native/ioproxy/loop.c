/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The I/O proxy's event loop, and its connection to ssid. */
#include "ioproxy.h"

#include <sys/un.h>
#include <time.h>

enum {
	ABOVE_OTHERS = 16 * 1024,
	MOST_RECEIVED = 16, /* packets from ssid in one iteration of the loop */
};

struct awaited {
	void (*happen)(void *what, short events);
	void *what;
};

struct packet {
	struct packet *next;
	int fd; /* attached to the packet, or -1 */
	size_t length;
	unsigned char bytes[];
};

static struct pollfd *pollers;
static struct awaited *awaited;
static size_t count, room;
static int timeout_ms;
static void **retired;
static size_t retired_count, retired_room;

static int listener = -1, node_daemon = -1;
static struct packet *packets, **last_packet = &packets; /* not yet sent to ssid */

/* -- the loop --------------------------------------------------------------------------------------- */

short poll_now(int fd, short events)
{
	struct pollfd poller = { .fd = fd, .events = events };

	return poll(&poller, 1, 0) > 0 ? poller.revents : 0;
}

void *grow(void *place, size_t size)
{
	void *more = realloc(place, size);

	if (!more)
		abort();
	return more;
}

void *copy_of(const void *data, size_t size)
{
	void *copy = grow(NULL, size + 1);

	return size ? memcpy(copy, data, size) : copy;
}

void await(int fd, short events, void (*happen)(void *what, short events), void *what)
{
	if (count == room) {
		room = 2 * room + 64;
		pollers = grow(pollers, room * sizeof(*pollers));
		awaited = grow(awaited, room * sizeof(*awaited));
	}
	pollers[count] = (struct pollfd){ .fd = fd, .events = events };
	awaited[count++] = (struct awaited){ .happen = happen, .what = what };
}

void await_time(int most_ms)
{
	if (timeout_ms < 0 || most_ms < timeout_ms)
		timeout_ms = most_ms;
}

int64_t now_ms(void)
{
	struct timespec now = { 0 };

	(void)clock_gettime(CLOCK_MONOTONIC, &now);
	return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

void retire(void *memory)
{
	if (!memory)
		return;
	if (retired_count == retired_room) {
		retired_room = 2 * retired_room + 64;
		retired = grow(retired, retired_room * sizeof(*retired));
	}
	retired[retired_count++] = memory;
}

/* -- ssid -------------------------------------------------------------------------------------- */

int close_first(int fd)
{
	const int high = fcntl(fd, F_DUPFD_CLOEXEC, ABOVE_OTHERS);

	if (high < 0)
		return fd;
	close(fd);
	return high;
}

static void drop_packet(void)
{
	struct packet *first = packets;

	packets = first->next;
	if (!packets)
		last_packet = &packets;
	close_one(first->fd);
	free(first);
}

static void lose_daemon(void)
{
	if (is_helper)
		_exit(0);
	close(node_daemon);
	node_daemon = -1;
	while (packets)
		drop_packet();
}

void attach_files(struct msghdr *message, struct cmsghdr *control, const void *fds, size_t number)
{
	const size_t size = number * sizeof(int);

	if (!number)
		return;
	control->cmsg_level = SOL_SOCKET;
	control->cmsg_type = SCM_RIGHTS;
	control->cmsg_len = CMSG_LEN(size);
	memcpy(CMSG_DATA(control), fds, size);
	message->msg_control = control;
	message->msg_controllen = CMSG_SPACE(size);
}

bool send_packet(int to, const struct frame *head, const void *data, size_t length, int fd)
{
	union {
		struct cmsghdr head;
		char room[CMSG_SPACE(sizeof(int))];
	} control = { 0 };
	struct iovec parts[] = {
		{ .iov_base = (void *)(uintptr_t)head, .iov_len = head ? sizeof(*head) : 0 },
		{ .iov_base = (void *)(uintptr_t)data, .iov_len = length },
	};
	struct msghdr message = { .msg_iov = parts, .msg_iovlen = 2 };

	attach_files(&message, &control.head, &fd, fd >= 0);
	/* receive_packet() detects a closed connection. */
	return sendmsg(to, &message, MSG_DONTWAIT | MSG_NOSIGNAL) >= 0 || (errno != EAGAIN && errno != EINTR);
}

ssize_t receive_packet(int from, void *place, size_t size, int *fd)
{
	union {
		struct cmsghdr head;
		char room[CMSG_SPACE(sizeof(int))];
	} control = { 0 };
	struct iovec part = { .iov_base = place, .iov_len = size };
	struct msghdr message = {
		.msg_iov = &part,
		.msg_iovlen = 1,
		.msg_control = &control,
		.msg_controllen = sizeof(control),
	};
	const ssize_t got = recvmsg(from, &message, MSG_CMSG_CLOEXEC | MSG_DONTWAIT);
	struct frame head;

	*fd = -1;
	if (got < 0 && (errno == EAGAIN || errno == EINTR))
		return -1;
	if (got < (ssize_t)sizeof(head))
		return 0;
	if (message.msg_controllen && control.head.cmsg_type == SCM_RIGHTS)
		memcpy(fd, CMSG_DATA(&control.head), sizeof(*fd));
	memcpy(&head, place, sizeof(head));
	return (size_t)got == sizeof(head) + head.length ? got : 0;
}

void notify_daemon(const struct frame *head, const void *data)
{
	notify_daemon_with(head, data, -1);
}

void notify_daemon_with(const struct frame *head, const void *data, int fd)
{
	struct packet *packet;

	if (node_daemon < 0 || (!packets && send_packet(node_daemon, head, data, head->length, fd))) {
		close_one(fd);
		return;
	}
	packet = grow(NULL, sizeof(*packet) + sizeof(*head) + head->length);
	*packet = (struct packet){ .fd = fd, .length = sizeof(*head) + head->length };
	memcpy(packet->bytes, head, sizeof(*head));
	if (head->length)
		memcpy(packet->bytes + sizeof(*head), data, head->length);
	*last_packet = packet;
	last_packet = &packet->next;
}

static void obey(const struct frame *head, const void *data, int fd)
{
	if (head->flags & FLAG_THERE) {
		ask_for_daemon(head, data);
		return;
	}
	switch (head->type) {
	case FRAME_PEERS:
		set_peers(data, head->length / sizeof(struct frame_peer));
		break;
	case FRAME_ROUTE:
		set_route(head);
		break;
	case FRAME_CHANNEL:
		take_channel(fd);
		return;
	case FRAME_LISTENER:
		take_listener(fd);
		return;
	case FRAME_REPLY:
		take_reply(head, data);
		break;
	case FRAME_JUDGED:
		end_syscall(head->id);
		break;
	case FRAME_CLEARED:
		end_removal(head);
		break;
	default:
		(void)serve_frame(head, data, true, fd);
	}
	close_one(fd);
}

/* Handles one packet; returns whether a packet was pending. */
static bool receive_one(void)
{
	static struct {
		struct frame head;
		unsigned char data[FRAME_MOST_DATA];
	} packet;
	int fd;
	const ssize_t got = receive_packet(node_daemon, &packet, sizeof(packet), &fd);

	if (got > 0)
		obey(&packet.head, packet.data, fd);
	else if (!got)
		lose_daemon();
	return got > 0;
}

static void on_daemon(void *what, short events)
{
	(void)what;
	while (events & POLLOUT && packets &&
	       send_packet(node_daemon, NULL, packets->bytes, packets->length, packets->fd))
		drop_packet();
	for (int i = 0; i < MOST_RECEIVED && node_daemon >= 0 && receive_one(); i++)
		;
	if (!is_helper)
		attempt_all(KIND_FILE, 0, UINT64_MAX); /* the calls that wait for news of a ghost */
}

bool daemon_has_more(void)
{
	return !is_helper && node_daemon >= 0 && poll_now(node_daemon, POLLIN) & POLLIN;
}

/* A new ssid replaces the previous ssid, and receives the I/O proxy's state. */
static void take_daemon(void *what, short events)
{
	const struct frame told = {
		.type = FRAME_LISTED,
		.value = has_channel(),
	};
	const int come = accept4(listener, NULL, NULL, SOCK_CLOEXEC);

	(void)what;
	(void)events;
	if (come < 0)
		return;
	if (node_daemon >= 0)
		lose_daemon();
	node_daemon = close_first(come);
	forget_told();
	report_ends();
	forget_begun();
	report_links();
	notify_daemon(&told, NULL);
	repeat_requests();
	repeat_syscalls();
}

bool listen_for_daemon(const char *path)
{
	struct sockaddr_un address = { .sun_family = AF_UNIX };

	listener = close_first(socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0));
	if (listener < 0 || strlen(path) >= sizeof(address.sun_path))
		return false;
	memcpy(address.sun_path, path, strlen(path));
	(void)unlink(path);
	return !bind(listener, (const struct sockaddr *)&address, sizeof(address)) && !listen(listener, 4);
}

/* -- main loop --------------------------------------------------------------------------------- */

static void turn(void)
{
	int happened;

	count = 0;
	timeout_ms = -1;
	if (listener >= 0)
		await(listener, POLLIN, take_daemon, NULL);
	if (!is_helper)
		check_links();
	/* Runs first: run_calls() may queue output for which poll() has to wait. */
	run_calls();
	if (node_daemon >= 0)
		await(node_daemon, packets ? POLLIN | POLLOUT : POLLIN, on_daemon, NULL);
	if (!is_helper) {
		await_channel();
		await_syscalls();
		await_opener();
		await_peers();
	}
	await_calls();
	happened = poll(pollers, count, timeout_ms);
	if (!happened && !is_helper)
		send_late();
	for (size_t i = 0; happened > 0 && i < count; i++)
		if (pollers[i].revents)
			awaited[i].happen(awaited[i].what, pollers[i].revents);
	while (retired_count)
		free(retired[--retired_count]);
}

_Noreturn void run_loop(void)
{
	for (;;)
		turn();
}

_Noreturn void be_helper(int line)
{
	node_daemon = line;
	listener = -1;
	packets = NULL;
	last_packet = &packets;
	retired_count = 0;
	run_loop();
}

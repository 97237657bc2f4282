/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Sets up the connections to named Unix sockets whose ends are on two nodes.
 *
 * On the server's node, the I/O proxy connects to the server on the client's behalf. On the client's node, the I/O
 * proxy has the socket to which the client connects. A dedicated TCP connection between the two carries the bytes
 * (carried.c). The two ssids arrange that connection. The kernel does not ask ssid about connections from the ramdisk's
 * mount namespace. Each I/O proxy creates its socket with the user and PID of the process on the other node.
 */
#include "links.h"
#include "../lib/kernel.h"

#include <grp.h>
#include <linux/sched.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/pidfd.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>

enum {
	MOST_GROUPS = 1024,
	OF_CONNECT = sizeof(struct ssi_file_handle) + sizeof(struct ssi_unix_bound),
	TICK_MS = 5000,
	MOST_TICKS = 60,  /* for which a proxy waits for a living client */
	NUMBER_BITS = 47, /* of the unguessable number of a link's first stream */
};

static int64_t looks_at_ms; /* when links are to be looked after; 0: never */

/* -- links ------------------------------------------------------------------------------------ */

struct link *next_link(const struct link *before)
{
	const struct end *end = next_end(before ? before->end : NULL, KIND_SOCKET);

	return end ? end->more : NULL;
}

/* ssid knows only the links of this node's clients. */
static void report_link(const struct link *link, enum frame_type type)
{
	const struct frame head = {
		.type = (uint8_t)type,
		.kind = KIND_SOCKET,
		.owner = link->owner,
		.end = link->end->number,
	};

	if (link->role == UNIX_LISTEN)
		notify_daemon(&head, NULL);
}

void report_links(void)
{
	for (const struct link *link = next_link(NULL); link; link = next_link(link))
		report_link(link, FRAME_HELD);
}

static void forget(struct end *end)
{
	struct link *link = end->more;

	report_link(link, FRAME_GONE);
	close_one(link->local);
	close_one(link->line);
	close_one(link->process);
	close_files(&link->held, count_files(&link->held));
	close_files(&link->come, count_files(&link->come));
	clear(&link->in);
	clear(&link->out);
}

static struct link *add_link(const struct call *call, uint32_t type, enum link_state state, int local)
{
	const struct link like = {
		.role = call->head.value,
		.owner = call->head.owner,
		.type = type,
		.state = state,
		.local = local,
		.line = -1,
		.process = -1,
		.first = make_number(NUMBER_BITS),
	};
	struct link *link = copy_of(&like, sizeof(like));

	link->end = add_end((struct end){ .kind = KIND_SOCKET, .number = call->head.end, .fd = -1, .more = link });
	report_link(link, FRAME_HELD);
	return link;
}

static void carry(struct link *link)
{
	(void)fcntl(link->local, F_SETFL, fcntl(link->local, F_GETFL) | O_NONBLOCK);
	link->state = CARRIED;
	link->end->pending = true;
}

/* Disables TCP's timeouts: a peer that does not read for long is not dead; ssid reports deaths. */
static void take_line(struct link *link)
{
	const int none = 0;

	link->line = fcntl(given_fd, F_DUPFD_CLOEXEC, 0);
	(void)setsockopt(link->line, IPPROTO_TCP, TCP_USER_TIMEOUT, &none, sizeof(none));
	(void)setsockopt(link->line, SOL_SOCKET, SO_KEEPALIVE, &none, sizeof(none));
}

/* -- sockets with another process's identity --------------------------------------------------- */

/*
 * Makes a socket report this PID to its peer. If the PID is free on this node, a child takes the PID for a moment; a
 * process that already has the PID represents the very process that is meant. The child sends no SIGCHLD: the I/O proxy
 * ignores that signal, so the kernel would free the PID immediately.
 */
static void set_pid(int fd, pid_t pid)
{
	struct clone_args args = {
		.set_tid = (uint64_t)(uintptr_t)&pid,
		.set_tid_size = 1,
	};
	pid_t child;

	if (pid <= 0)
		return;
	child = (pid_t)syscall(__NR_clone3, &args, sizeof(args));
	if (!child)
		_exit(0);
	(void)ioctl(fd, kernel_number(SSI_UNIX_PID), (long)pid);
	if (child > 0)
		(void)waitpid(child, NULL, __WALL);
}

/* A link cannot carry most descriptors, so their sender must get an error. */
static int make_socket(const struct unix_connect *options)
{
	const int none = 0, fd = socket(AF_UNIX, (int)options->type | SOCK_CLOEXEC, 0);

	if (fd < 0)
		return -1;
	(void)setsockopt(fd, SOL_SOCKET, SO_PASSRIGHTS, &none, sizeof(none));
	(void)ioctl(fd, kernel_number(SSI_UNIX_FILES), (long)proxy_root);
	set_pid(fd, options->pid);
	return fd;
}

/* -- for clients of other nodes --------------------------------------------------------------- */

/* Returns a socket that is connected as the client's own would be, with its name; -1 and errno. */
static int connect_as(const struct unix_connect *options, const unsigned char *data)
{
	struct sockaddr_un address = { .sun_family = AF_UNIX };
	const int fd = make_socket(options);
	struct ssi_unix_bound bound;
	struct ssi_file_handle file;
	int found;

	memcpy(&file, data, sizeof(file));
	memcpy(&bound, data + sizeof(file), sizeof(bound));
	if (fd < 0 || (bound.file && ioctl(fd, kernel_number(SSI_UNIX_NAME), &bound)))
		return -1;
	found = open_name(proxy_root, &file, O_PATH | O_CLOEXEC);
	if (found < 0) {
		errno = errno == ESTALE ? ECONNREFUSED : errno;
		return -1;
	}
	if (options->flags & UNIX_NONBLOCK)
		(void)fcntl(fd, F_SETFL, O_RDWR | O_NONBLOCK);
	(void)snprintf(address.sun_path, sizeof(address.sun_path), "/proc/self/fd/%d", found);
	if (setgroups(options->groups, (const void *)(data + OF_CONNECT)) ||
	    setresgid(options->gid, options->gid, options->gid) || setresuid(options->uid, options->uid, options->uid))
		return -1;
	die_with_parent();
	return connect(fd, (const struct sockaddr *)&address, sizeof(address)) ? -1 : fd;
}

/* Runs in a worker: connecting may block on the server or on the root file system. */
static struct outcome connect_there(const struct call *call, int root, bool waits)
{
	struct unix_connect options;
	int fd;

	(void)waits;
	proxy_root = root;
	memcpy(&options, call->data, sizeof(options));
	fd = connect_as(&options, call->data + sizeof(options));
	return (struct outcome){ .result = fd < 0 ? -errno : 0, .fd = fd };
}

/* Answers with the server's PID, user, group and supplementary groups. */
static void take(struct call *call, int fd)
{
	static struct {
		struct unix_peer peer;
		gid_t groups[MOST_GROUPS];
	} listening;
	socklen_t size = sizeof(listening.peer), groups = sizeof(listening.groups);
	struct unix_connect options;
	struct link *link;

	memcpy(&options, call->data, sizeof(options));
	link = add_link(call, options.type, CONNECTED, fd);
	link->local_ended = options.type == SOCK_DGRAM;
	if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &listening.peer, &size))
		size = 0;
	if (!size || getsockopt(fd, SOL_SOCKET, SO_PEERGROUPS, listening.groups, &groups))
		groups = 0;
	answer(call, 0, &listening, size + groups);
}

/* -- for clients of this node ----------------------------------------------------------------- */

static void look_later(void)
{
	if (!looks_at_ms)
		looks_at_ms = now_ms() + TICK_MS;
}

static int bind_as(const struct unix_connect *options, const unsigned char *groups, int fd)
{
	struct sockaddr_un address = { .sun_family = AF_UNIX };
	const int length = snprintf(address.sun_path + 1, sizeof(address.sun_path) - 1, SSI_UNIX_PROXY_NAME,
				    (unsigned long long)options->number);
	const socklen_t size = (socklen_t)offsetof(struct sockaddr_un, sun_path) + 1 + (socklen_t)length;
	const int told = 1;

	if (options->type == SOCK_DGRAM)
		return setsockopt(fd, SOL_SOCKET, SO_PASSCRED, &told, sizeof(told)) ||
				       bind(fd, (const struct sockaddr *)&address, size) ?
			       errno :
			       0;
	if (setgroups(options->groups, (const void *)groups) || setegid(options->gid) || seteuid(options->uid) ||
	    bind(fd, (const struct sockaddr *)&address, size) || listen(fd, 1))
		return errno;
	return 0;
}

static void begin_listen(struct call *call, const struct unix_connect *options, const unsigned char *data)
{
	struct link *link;
	int error;

	link = add_link(call, options->type, AWAITED, make_socket(options));
	memcpy(&link->client, data, sizeof(link->client));
	take_line(link);
	error = link->local < 0 ? ENOMEM : bind_as(options, data + sizeof(link->client), link->local);
	if (seteuid(0) || setegid(0) || setgroups(0, NULL))
		abort();
	if (!error && link->type == SOCK_DGRAM) {
		link->process = pidfd_open(link->client.pid, 0);
		error = link->process < 0 ? ESRCH : 0;
	}
	answer(call, -error, NULL, 0);
	if (error)
		close_end(link->end);
	else if (link->type == SOCK_DGRAM)
		carry(link);
	else
		look_later();
}

static void await_client(struct link *link)
{
	struct ucred peer = { 0 };
	socklen_t size = sizeof(peer);
	const int come = accept4(link->local, NULL, NULL, SOCK_CLOEXEC);

	if (come < 0)
		return;
	if (getsockopt(come, SOL_SOCKET, SO_PEERCRED, &peer, &size) || peer.pid != link->client.pid ||
	    peer.uid != link->client.uid) {
		close(come);
		return;
	}
	close(link->local);
	link->local = come;
	carry(link);
}

/* A living client may wait long for a CPU. A dead client may have connected before its end. */
static bool is_abandoned(struct link *link)
{
	const int process = pidfd_open(link->client.pid, 0);
	const bool has_ended = process < 0 ? errno == ESRCH : poll_now(process, POLLIN) & POLLIN;

	close_one(process);
	return (has_ended || ++link->ticks > MOST_TICKS) && !(poll_now(link->local, POLLIN) & POLLIN);
}

/* Ends links whose client was killed before connecting, and links to a closed socket
 * (unix-forwarder.patch). */
void check_links(void)
{
	const bool is_time = looks_at_ms && now_ms() >= looks_at_ms;

	if (is_time)
		looks_at_ms = 0;
	for (struct link *link = is_time ? next_link(NULL) : NULL; link; link = next_link(link)) {
		/* The kernel does not tell a datagram sender that the receiver has closed. */
		const bool sends = link->state == CARRIED && link->type == SOCK_DGRAM && link->role == UNIX_CONNECT;

		if (link->state != AWAITED && !sends)
			continue;
		look_later();
		if (link->state == AWAITED && is_abandoned(link)) {
			close_end(link->end);
		} else if (sends && poll_now(link->local, POLLMSG) & POLLMSG) {
			begin_closing(link);
			link->end->pending = true;
		}
	}
	if (looks_at_ms)
		await_time(TICK_MS);
}

/* -- calls ------------------------------------------------------------------------------------- */

int take_told(uint32_t owner, uint64_t number)
{
	for (struct link *link = next_link(NULL); link; link = next_link(link))
		if (link->owner == owner && number >= link->first && number - link->first < count_files(&link->held)) {
			int *place = (int *)(void *)(link->held.data + link->held.begin) + (number - link->first);
			const int fd = *place;

			*place = -1;
			return fd;
		}
	return -1;
}

/* Ends the links to a dead node. The I/O proxy still delivers the data already received. */
static void lose_others(void)
{
	for (struct link *link = next_link(NULL); link; link = next_link(link)) {
		if (is_peer(link->owner))
			continue;
		if (link->state == CARRIED || link->state == CLOSING)
			(void)shutdown(link->line, SHUT_RDWR);
		else
			close_end(link->end);
	}
}

/* A new ssid does not finish a killed ssid's connections: the client's node asks again. */
void forget_begun(void)
{
	end_workers(KIND_SOCKET, 0);
	for (struct link *link = next_link(NULL); link; link = next_link(link))
		if (link->state == CONNECTED)
			close_end(link->end);
}

static void begin_link(struct call *call)
{
	const bool connects = call->head.operation == OPERATION_CONNECT;
	const size_t before = sizeof(struct unix_connect) + (connects ? OF_CONNECT : sizeof(struct unix_client));
	struct unix_connect options = { 0 };
	struct ssi_file_handle file = { 0 };

	if (call->length >= before)
		memcpy(&options, call->data, sizeof(options));
	if (call->length >= before && connects)
		memcpy(&file, call->data + sizeof(options), sizeof(file));
	if (call->length != before + options.groups * sizeof(gid_t) || options.groups > MOST_GROUPS ||
	    file.words > sizeof(file.handle) / sizeof(file.handle[0]) || (!connects && given_fd < 0))
		answer(call, -EINVAL, NULL, 0);
	else if (connects)
		begin_worker(call, connect_there, proxy_root);
	else
		begin_listen(call, &options, call->data + sizeof(options));
}

static void attempt(struct call *call)
{
	struct end *end = call->end;
	struct link *link = end ? end->more : NULL;

	/* The link may close during the call. */
	call->end = NULL;
	switch (call->head.operation) {
	case OPERATION_CONNECT:
	case OPERATION_LISTEN:
		/* The ssid that first requested this link has died. */
		if (end)
			close_end(end);
		begin_link(call);
		return;
	case OPERATION_CARRY:
		if (!link || link->state != CONNECTED || given_fd < 0)
			break;
		take_line(link);
		if (link->type == SOCK_DGRAM)
			look_later();
		carry(link);
		break;
	case OPERATION_FINISH:
		if (!link || link->state != CARRIED || link->type != SOCK_DGRAM)
			break;
		link->finishes = true;
		end->pending = true;
		break;
	case OPERATION_CLOSE:
		if (end)
			close_end(end);
		else
			end_workers(KIND_SOCKET, call->head.end);
		break;
	default:
		break;
	}
	answer(call, 0, NULL, 0);
}

/* -- waiting ---------------------------------------------------------------------------------- */

static void run(struct end *end)
{
	struct link *link = end->more;

	if (link->state == AWAITED)
		await_client(link);
	else
		run_link(link);
}

/* Returns the events to poll on the local socket; -1: none, not even a hangup. */
static int list_local(const struct link *link)
{
	const bool reads = !link->local_ended && !length_of(&link->out) && count_files(&link->held) <= MOST_HELD;
	const int events = (reads ? POLLIN : 0) | (link->in_waits ? POLLOUT : 0);

	/* A hangup matters only once all data is sent. */
	if (!events && (!link->local_ended || length_of(&link->out) || link->type == SOCK_DGRAM))
		return -1;
	return events;
}

static void await_link(struct end *end)
{
	const struct link *link = end->more;
	const int local = link->state == AWAITED ? POLLIN : link->state == CARRIED ? list_local(link) : -1;
	const int line = (length_of(&link->out) ? POLLOUT : 0) | (link->in_waits || link->opens ? 0 : POLLIN);

	if (local >= 0)
		await_end(end, link->local, (short)local);
	if ((link->state == CARRIED || link->state == CLOSING) && line && !link->line_ended)
		await_end(end, link->line, (short)line);
	if (link->state == CARRIED)
		await_end(end, link->process, POLLIN);
}

const struct kind socket_kind = {
	.attempt = attempt,
	.take = take,
	.forget = forget,
	.tidy = lose_others,
	.run = run,
	.await = await_link,
	.has_no_owners = true,
};

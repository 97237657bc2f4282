/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * switch: the Ethernet switch of one virtual cluster, in user space, without any privilege.
 *
 * Standard input is the control socket (SOCK_SEQPACKET), held by the supervisor. Each request on it is one struct
 * request and is answered by one struct report; a port descriptor travels with its request (SCM_RIGHTS). The switch
 * also reports closed ports on its own. It exits when the control socket is closed.
 *
 * A node's port is SOCK_SEQPACKET, with one Ethernet frame in each message (UML's vec0:transport=fd). A node's uplink
 * is SOCK_STREAM, each frame preceded by its length as four bytes, big-endian (as with qemu's -netdev stream). The
 * cluster has its own uplinks, its "ways out": number 0 is for packets from the cluster's first address, each other way
 * for another address, or for a published port.
 *
 * A trunk joins the switch of a remote host with that of the main host, which has all uplinks. It is two pipes, TRUNK
 * for sending and TRUNK_IN; a remote host has only number 0. Frames are as on an uplink, but the length's first byte
 * may specify a node, which then gets the frame whatever its addresses and the faults. A multicast crosses each trunk
 * once, so the receiver's switch applies the faults.
 *
 * The switch learns no addresses: node N is 02:00:00:00:00:N and may send from no other address; the gateway is
 * 02:00:00:00:00:fe, 192.168.50.254, and is behind each node's own uplink. Another gateway, 02:00:00:00:00:fd,
 * 192.168.50.253, is behind the cluster's ways out.
 *
 * All nodes send from the cluster's addresses, and one, the director, receives for them from outside. IP packets from
 * these addresses take the cluster's ways out, whichever gateway they are sent to, and no others do. Each address has a
 * way of its own, because an uplink serves one address.
 *
 * Frames with a VLAN tag are the test network, which has faults of its own.
 *
 * The switch never blocks: frames that a receiver does not accept wait in the port's bounded queue. The switch drops
 * and counts the excess, and never stops a sender for a slow receiver: one stopped node would cut every other node off
 * from all peers, and the cluster would lose live members. (An uplink serves one node alone, and the cluster's ways out
 * the director: there reading does pause.) corosync's frames and ARP go ahead in a node's queue, so that they do not
 * wait behind a user's flood. Among many nodes, corosync's multicasts wait for the node's next other frame, usually the
 * token: each would otherwise wake all nodes.
 *
 * With `--replay STATE SOCKET EPOLL`, the switch runs in virtual time, in slices as a kernel does (struct
 * ssi_uml_replay). Its work takes no time. The supervisor grants a slice when the descriptor EPOLL is readable.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/ssi.h>
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum {
	CONTROL_FD = STDIN_FILENO,
	MAX_NODE = SSI_MAX_NODE,
	NODES = MAX_NODE + 1,
	GATEWAY = 0xfe,
	CLUSTER_GATEWAY = 0xfd,
	TCP = 6,
	UDP = 17,
	RING_PORT = 905,    /* PORT in common/totem.py; corosync also sends from the port below */
	RING_MULTICAST = 1, /* the fourth byte of such a message of corosync */
	FEW = 8,	    /* as in common/nodes.py */
	GATHER_NS = 200 * 1000000,
	HEADER_BYTES = 14,
	IP_BYTES = 20,
	IP6_BYTES = 40,
	UDP_BYTES = 8,
	VLAN_BYTES = 4,
	FRAME_BYTES = 65535 + HEADER_BYTES + VLAN_BYTES, /* the largest IP packet, header, VLAN tag */
	PREFIX_BYTES = 4,
	RECEIVER_SHIFT = 24,
	BATCH = 32,
	EVENTS = 64,
	QUEUE_BYTES = 4 << 20, /* of one port: a TCP window and not much more */
	FRAME_CHARGE = 1024,   /* for each queued frame: a small frame costs its receiver time too */
	DELAYED_FRAMES = 1 << 16,
	DELAYED_BYTES = 64 << 20,
	PPM = 1000000,
	REORDER_US = 100000, /* a reordered frame is so much later at most */
	WIRE_US = 200,	     /* in a replay, any frame is so much later at most */
	LONGEST_DELAY_US = 60 * 1000000,
	CAPTURE_BYTES = 32 << 20, /* of each of the two files */
};

enum request_kind {
	ATTACH = 1,
	DETACH,
	STATS,
	CLEAR,
	GROUP,
	LINK,
	COMMIT,
	DIRECT,
	PUBLISH,
	SOURCE,
	SEND,
	ROUTE,
	DISORDER,
	SEPARATE,
	COUNT,
	CAPTURE,
};
enum report_kind { DONE = 1, CLOSED };
enum port_kind { NODE, UPLINK, CLUSTER, TRUNK, TRUNK_IN, PORT_KINDS };
enum network { INTERCONNECT, TEST_NETWORK, NETWORKS };
enum { TAG_CONTROL = 0xffff, TAG_TIMER = 0xfffe };

/*
 * LINK with node and peer 0 means every pair. CLEAR, GROUP and LINK edit a draft, COMMIT enacts it
 * for the network `peer`.
 * DIRECT: the cluster's director is `node` (0: no director).
 * PUBLISH: packets from port `peer` (the upper half is the protocol, TCP or UDP) of the cluster
 * address whose way out is `source` take the cluster's way out `node`.
 * SOURCE: packets from the cluster address `address` (all zeros: none) take the way out `node`.
 * SEND: the supervisor's own frame, which follows the request, goes to `node` whatever the faults.
 * ROUTE: `node` is behind the trunk `peer` until its DETACH. A trunk may send only for such nodes.
 * DISORDER: after LINK, the shares of that link's frames that are reordered and doubled.
 * SEPARATE: all frames belong to the test network.
 * CAPTURE: the descriptor is file number `peer` (0 or 1) of two that take turns in recording the test network.
 * COUNT: the answer's `faulted` is the test network's frames so far on the links with a fault in the draft.
 */
struct request {
	uint32_t kind, port, node;
	union {
		struct {
			uint32_t peer;
			union {
				uint32_t drop_ppm, source, reorder_ppm;
			};
			union {
				uint32_t delay_us, duplicate_ppm;
			};
			uint32_t jitter_us;
		};
		unsigned char address[16]; /* an IPv4 address is mapped to IPv6 */
	};
	uint32_t zero;
};

struct counters {
	uint64_t frames_in, frames_out;
	uint64_t malformed, spoofed, unknown, faulted, full, held;
};

struct report {
	uint32_t kind, port, node, error;
	struct counters counters; /* in the answer to STATS */
};

struct frame {
	TAILQ_ENTRY(frame) entry;
	uint64_t due; /* only for a delayed frame, as are `from` and `to` */
	unsigned from, to;
	size_t sent, length;
	unsigned char bytes[];
};

TAILQ_HEAD(frames, frame);

struct port {
	int fd; /* -1: nothing is plugged in */
	enum port_kind kind;
	unsigned node;
	struct port *trunk; /* of a node on a remote host */
	bool wants_write, paused, unreported;
	struct frames held;
	struct frame *last_urgent; /* of those at the head of `held` */
	size_t queued;
	unsigned char *inbox; /* of an uplink: the beginning of a frame whose end is still to come */
	size_t inbox_used;
	struct counters counters;
};

struct link {
	uint32_t drop_ppm, delay_us, jitter_us, reorder_ppm, duplicate_ppm;
};

struct faults {
	uint32_t group[NODES];
	struct link link[NODES][NODES];
};

static struct port ports[PORT_KINDS][NODES];
static struct port *const to_main = &ports[TRUNK][0];
static struct faults draft, active[NETWORKS];
static struct frames delayed = TAILQ_HEAD_INITIALIZER(delayed); /* the soonest first */
static size_t delayed_count, delayed_bytes;
static uint64_t last_due[NETWORKS][NODES][NODES], timer_due, gathered_due;
static uint64_t traffic[NODES][NODES];
static bool is_separate;
static unsigned plugged_nodes;
static unsigned char batch[BATCH][FRAME_BYTES];
static unsigned director;
static unsigned char sources[NODES][16]; /* the cluster's addresses, by their ways out */
/* The ways out of ports that are published, by the way of their address. Most of this is never touched. */
static unsigned char tcp_uplinks[NODES][1 << 16], udp_uplinks[NODES][1 << 16];
static int epoll_fd, timer_fd;
static int capture_fds[2] = { -1, -1 };
static uint64_t random_state;
static struct ssi_uml_replay *replay; /* NULL in real time */
static struct report answer;
static bool answer_waits, has_unreported;
static uint32_t control_events = EPOLLIN;

static _Noreturn void die(const char *what)
{
	fprintf(stderr, "switch: %s: %s\n", what, strerror(errno));
	exit(1);
}

static uint64_t read_clock(clockid_t clock)
{
	struct timespec now;

	if (replay)
		return (uint64_t)replay->now_ns;
	if (clock_gettime(clock, &now) < 0)
		die("clock_gettime");
	return (uint64_t)now.tv_sec * 1000000000U + (uint64_t)now.tv_nsec;
}

static uint64_t now_ns(void)
{
	return read_clock(CLOCK_MONOTONIC);
}

/* splitmix64: no secret depends on it. */
static uint32_t random_below(uint32_t bound)
{
	uint64_t z = random_state += 0x9e3779b97f4a7c15U;

	z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9U;
	z = (z ^ (z >> 27)) * 0x94d049bb133111ebU;
	return (uint32_t)((z ^ (z >> 31)) % bound);
}

static bool happens(uint32_t ppm)
{
	return ppm && random_below(PPM) < ppm;
}

static uint32_t tag_of(const struct port *port)
{
	return (uint32_t)port->kind << 8 | port->node;
}

static void watch_fd(int operation, int fd, uint32_t tag, uint32_t events)
{
	struct epoll_event event = { .events = events, .data.u32 = tag };

	if (epoll_ctl(epoll_fd, operation, fd, &event) < 0)
		die(fd == CONTROL_FD ? "standard input, the control socket" : "epoll_ctl");
}

/* ---- ports ---- */

static bool is_present(const struct port *port)
{
	return port->fd >= 0 || (port->trunk && port->trunk->fd >= 0);
}

/* The trunk that connects to a node of another host, or NULL. */
static struct port *trunk_to(unsigned node)
{
	if (!node || node > MAX_NODE || ports[NODE][node].fd >= 0)
		return NULL;
	return to_main->fd >= 0 ? to_main : ports[NODE][node].trunk;
}

static uint32_t events_of(const struct port *port)
{
	return (port->paused || port->kind == TRUNK ? 0U : EPOLLIN | EPOLLRDHUP) | (port->wants_write ? EPOLLOUT : 0U);
}

static void watch(struct port *port)
{
	watch_fd(EPOLL_CTL_MOD, port->fd, tag_of(port), events_of(port));
}

static void set_wants_write(struct port *port, bool wanted)
{
	if (port->wants_write == wanted)
		return;
	port->wants_write = wanted;
	watch(port);
}

static void pause_port(struct port *port, bool paused)
{
	if (port->fd < 0 || port->paused == paused)
		return;
	port->paused = paused;
	watch(port);
}

/* Pause or resume the ports that send to this node only. */
static void pause_senders_to(unsigned node, bool paused)
{
	pause_port(&ports[UPLINK][node], paused);
	for (unsigned way = 0; way < NODES && node == director; way++)
		pause_port(&ports[CLUSTER][way], paused);
}

static void choose_director(unsigned node)
{
	director = node;
	pause_senders_to(node, !TAILQ_EMPTY(&ports[NODE][node].held));
}

static void drop_first(struct port *port)
{
	struct frame *frame = TAILQ_FIRST(&port->held);

	if (frame == port->last_urgent)
		port->last_urgent = NULL;
	TAILQ_REMOVE(&port->held, frame, entry);
	port->queued -= frame->length + FRAME_CHARGE;
	free(frame);
}

static void unplug(struct port *port)
{
	if (port->fd < 0 && !port->trunk)
		return;
	if (port->fd >= 0) {
		watch_fd(EPOLL_CTL_DEL, port->fd, 0, 0); /* another process may have the pipe, too */
		if (close(port->fd) < 0 && errno != EINTR)
			die("close");
		plugged_nodes -= port->kind == NODE;
	}
	port->fd = -1;
	port->trunk = NULL;
	while (!TAILQ_EMPTY(&port->held))
		drop_first(port);
	free(port->inbox);
	port->inbox = NULL;
	port->inbox_used = 0;
	port->wants_write = port->paused = false;
	if (port->kind != NODE)
		return;
	pause_senders_to(port->node, false);
	if (port->node == director)
		choose_director(0);
}

static void lose(struct port *port)
{
	unplug(port);
	has_unreported = port->unreported = true;
}

static int plug(struct port *port, int fd)
{
	const int wanted = port->kind == NODE ? SOCK_SEQPACKET : SOCK_STREAM;
	struct epoll_event event = { .events = events_of(port), .data.u32 = tag_of(port) };
	int type = 0;
	socklen_t size = sizeof type;

	if (port->fd >= 0 || port->trunk)
		return EEXIST;
	if (port->kind >= TRUNK) {
		if (fcntl(fd, F_SETFL, O_NONBLOCK) < 0)
			return errno;
	} else if (getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &size) < 0)
		return errno;
	else if (type != wanted)
		return EPROTOTYPE;
	if (port->kind != NODE) {
		port->inbox = malloc(PREFIX_BYTES + FRAME_BYTES);
		if (!port->inbox)
			return ENOMEM;
	}
	if (epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) < 0) {
		free(port->inbox);
		port->inbox = NULL;
		return errno;
	}
	port->fd = fd;
	plugged_nodes += port->kind == NODE;
	port->unreported = false;
	port->counters = (struct counters){ 0 };
	return 0;
}

/* ---- sending ---- */

static struct frame *new_frame(const void *bytes, size_t length, size_t prefix)
{
	struct frame *frame = malloc(sizeof *frame + prefix + length);

	if (!frame)
		return NULL;
	*frame = (struct frame){ .length = prefix + length };
	if (prefix) {
		uint32_t size = htonl((uint32_t)length);

		memcpy(frame->bytes, &size, sizeof size);
	}
	memcpy(frame->bytes + prefix, bytes, length);
	return frame;
}

static bool is_urgent(const unsigned char *frame, size_t length);

/* Queue a frame, or drop it if the queue is full. Only a trunk's frame may have a `receiver`. */
static void enqueue(struct port *port, const struct iovec *part, unsigned receiver)
{
	const bool urgent = (port->kind == NODE || port->kind == TRUNK) && is_urgent(part->iov_base, part->iov_len);
	struct frame *frame = NULL, *first = TAILQ_FIRST(&port->held);

	if (port->queued + part->iov_len <= (urgent ? 2 * QUEUE_BYTES : QUEUE_BYTES))
		frame = new_frame(part->iov_base, part->iov_len, port->kind == NODE ? 0 : PREFIX_BYTES);
	if (!frame) {
		port->counters.full++;
		return;
	}
	if (receiver)
		frame->bytes[0] = (unsigned char)receiver;
	if (!port->last_urgent && first && first->sent)
		port->last_urgent = first;
	if (!urgent)
		TAILQ_INSERT_TAIL(&port->held, frame, entry);
	else if (port->last_urgent)
		TAILQ_INSERT_AFTER(&port->held, port->last_urgent, frame, entry);
	else
		TAILQ_INSERT_HEAD(&port->held, frame, entry);
	if (urgent)
		port->last_urgent = frame;
	port->queued += frame->length + FRAME_CHARGE;
	port->counters.held += port->wants_write;
}

/* Queue a frame that a node's socket does not take now. */
static void hold(struct port *port, const struct iovec *part)
{
	set_wants_write(port, true);
	pause_senders_to(port->node, true);
	enqueue(port, part, 0);
}

/* Whether a failed send means: later. Anything else costs the one frame; a hangup shows in reading. */
static bool is_full(int error)
{
	return error == EAGAIN || error == EWOULDBLOCK || error == EINTR;
}

static void send_messages(struct port *port, struct iovec *parts, unsigned count)
{
	struct mmsghdr messages[BATCH] = { 0 };
	unsigned done = 0;

	for (unsigned i = 0; i < count; i++) {
		messages[i].msg_hdr.msg_iov = &parts[i];
		messages[i].msg_hdr.msg_iovlen = 1;
	}
	while (done < count && TAILQ_EMPTY(&port->held)) {
		int sent = sendmmsg(port->fd, messages + done, count - done, MSG_DONTWAIT | MSG_NOSIGNAL);

		if (sent > 0) {
			port->counters.frames_out += (unsigned)sent;
			done += (unsigned)sent;
		} else if (is_full(errno))
			hold(port, &parts[done++]);
		else {
			port->counters.full++;
			done++;
		}
	}
	for (; done < count; done++)
		hold(port, &parts[done]);
}

static ssize_t send_rest(const struct port *port, struct frame *frame)
{
	if (port->kind == TRUNK)
		return write(port->fd, frame->bytes + frame->sent, frame->length - frame->sent);
	return send(port->fd, frame->bytes + frame->sent, frame->length - frame->sent, MSG_DONTWAIT | MSG_NOSIGNAL);
}

/* Send the queued frames, as far as the socket has room. */
static void drain(struct port *port)
{
	struct frame *frame;

	while ((frame = TAILQ_FIRST(&port->held))) {
		ssize_t sent = send_rest(port, frame);

		if (sent < 0 && is_full(errno)) {
			set_wants_write(port, true);
			return;
		}
		if (sent < 0)
			port->counters.full++;
		else if (frame->sent + (size_t)sent < frame->length) {
			frame->sent += (size_t)sent;
			continue;
		} else
			port->counters.frames_out++;
		drop_first(port);
	}
	set_wants_write(port, false);
	if (port->kind == NODE)
		pause_senders_to(port->node, false);
}

static bool may_gather(const struct iovec *part)
{
	const unsigned char *frame = part->iov_base;
	const size_t type = HEADER_BYTES + IP_BYTES + UDP_BYTES + 3;

	return plugged_nodes > FEW && frame[0] == 1 && part->iov_len > type && frame[type] == RING_MULTICAST &&
	       is_urgent(frame, part->iov_len);
}

static void send_gathered(struct port *port)
{
	if (!port->wants_write && !TAILQ_EMPTY(&port->held))
		drain(port);
}

static void send_to_node(struct port *port, struct iovec *parts, unsigned count)
{
	for (; count && may_gather(parts); parts++, count--) {
		enqueue(port, parts, 0);
		if (!gathered_due)
			gathered_due = now_ns() + GATHER_NS;
	}
	if (count) {
		send_gathered(port);
		send_messages(port, parts, count);
	}
}

static void send_frames(struct port *port, struct iovec *parts, unsigned count)
{
	const unsigned receiver = port->trunk ? port->node : 0;

	if (port->trunk)
		port = port->trunk;
	if (port->kind == NODE) {
		send_to_node(port, parts, count);
		return;
	}
	for (unsigned i = 0; i < count; i++) {
		enqueue(port, &parts[i], receiver);
		if (!port->wants_write)
			drain(port);
	}
}

/* ---- delayed frames ---- */

static bool is_tagged(const unsigned char *frame)
{
	return frame[12] == 0x81 && !frame[13];
}

static enum network network_of(const unsigned char *frame)
{
	return is_separate || is_tagged(frame) ? TEST_NETWORK : INTERCONNECT;
}

static void insert_delayed(struct frame *frame)
{
	struct frame *before = TAILQ_LAST(&delayed, frames);

	while (before && before->due > frame->due)
		before = TAILQ_PREV(before, frames, entry);
	if (before)
		TAILQ_INSERT_AFTER(&delayed, before, frame, entry);
	else
		TAILQ_INSERT_HEAD(&delayed, frame, entry);
	delayed_count++;
	delayed_bytes += frame->length;
}

/* The time at which the next frame is due, or 0. */
static uint64_t next_due(void)
{
	const uint64_t first = delayed_count ? TAILQ_FIRST(&delayed)->due : 0;

	return !first || (gathered_due && gathered_due < first) ? gathered_due : first;
}

static void set_timer(void)
{
	const uint64_t due = next_due();
	struct itimerspec when = {
		.it_value = { (time_t)(due / 1000000000U), (long)(due % 1000000000U) },
	};

	if (due == timer_due)
		return;
	if (timerfd_settime(timer_fd, TFD_TIMER_ABSTIME, &when, NULL) < 0)
		die("timerfd_settime");
	timer_due = due;
}

static void delay(struct port *from, struct port *to, const struct link *link, const struct iovec *part)
{
	uint64_t wait = link->delay_us, *last = &last_due[network_of(part->iov_base)][from->node][to->node];
	struct frame *frame = NULL;

	if (link->jitter_us)
		wait += random_below(2 * link->jitter_us + 1);
	wait -= wait < link->jitter_us ? wait : link->jitter_us;
	if (replay)
		wait += random_below(WIRE_US);
	if (delayed_count < DELAYED_FRAMES && delayed_bytes + part->iov_len <= DELAYED_BYTES)
		frame = new_frame(part->iov_base, part->iov_len, 0);
	if (!frame) {
		to->counters.full++;
		return;
	}
	/* Jitter stretches and squeezes, but frames of one pair stay in order, as on a wire. */
	uint64_t due = now_ns() + wait * 1000;

	frame->due = *last = due > *last ? due : *last;
	if (happens(link->reorder_ppm))
		frame->due += (uint64_t)random_below(REORDER_US) * 1000;
	frame->from = from->node;
	frame->to = to->node;
	insert_delayed(frame);
}

static void deliver_due(void)
{
	uint64_t expirations, now = now_ns();
	struct frame *frame;

	if (read(timer_fd, &expirations, sizeof expirations) < 0 && errno != EAGAIN)
		die("read of the timer");
	timer_due = 0;
	if (gathered_due && gathered_due <= now) {
		gathered_due = 0;
		for (unsigned node = 1; node < NODES; node++)
			send_gathered(&ports[NODE][node]);
	}
	while ((frame = TAILQ_FIRST(&delayed)) && frame->due <= now) {
		struct port *to = &ports[NODE][frame->to];
		struct iovec part = { frame->bytes, frame->length };
		const uint32_t *group = active[network_of(frame->bytes)].group;

		/* A partition also cuts off the frames in transit. */
		if (group[frame->from] != group[frame->to])
			to->counters.faulted++;
		else if (to->fd >= 0)
			send_frames(to, &part, 1);
		TAILQ_REMOVE(&delayed, frame, entry);
		delayed_count--;
		delayed_bytes -= frame->length;
		free(frame);
	}
}

/* ---- capturing ---- */

/* Append a record of the pcap format to the current file. When it is full, the other file begins again. */
static void capture(const struct iovec *part)
{
	static unsigned current;
	static off_t size;

	if (capture_fds[0] < 0 || capture_fds[1] < 0 || network_of(part->iov_base) != TEST_NETWORK)
		return;
	if (size > CAPTURE_BYTES && !ftruncate(capture_fds[!current], 0)) {
		current = !current;
		size = 0;
	}
	const uint64_t now_us = read_clock(CLOCK_REALTIME) / 1000;
	uint32_t head[] = { (uint32_t)(now_us / 1000000), (uint32_t)(now_us % 1000000), (uint32_t)part->iov_len,
			    (uint32_t)part->iov_len };
	const struct iovec record[] = { { head, sizeof head }, *part };
	const ssize_t length = (ssize_t)(sizeof head + part->iov_len);

	/* On a full disk, the next record overwrites an incomplete one. */
	if (pwritev(capture_fds[current], record, 2, size) == length)
		size += length;
}

/* ---- where a frame goes ---- */

/* The node (or gateway) whose address this is, or 0. */
static unsigned owner_of(const unsigned char *address)
{
	static const unsigned char stem[5] = { 2 };

	return memcmp(address, stem, sizeof stem) ? 0 : address[5];
}

static bool is_gateway(unsigned owner)
{
	return owner == GATEWAY || owner == CLUSTER_GATEWAY;
}

static bool is_arp(const unsigned char *frame)
{
	return frame[12] == 8 && frame[13] == 6;
}

/* The last byte of the interconnect's address that an ARP request asks for, or 0. */
static unsigned asked_address(const unsigned char *frame, size_t length)
{
	static const unsigned char request[] = { 8, 6, 0, 1, 8, 0, 6, 4, 0, 1 };
	static const unsigned char network[] = { SSI_NODES_NET >> 24, SSI_NODES_NET >> 16 & 0xff,
						 SSI_NODES_NET >> 8 & 0xff };

	if (length < 42 || memcmp(frame + 12, request, sizeof request) || memcmp(frame + 38, network, sizeof network))
		return 0;
	return frame[41];
}

/*
 * The node that alone needs a broadcast ARP request, or 0. When all nodes connect to all, the broadcasts would cost the
 * cube of the nodes. A node that asks for its own address announces it, and standalone nodes may change addresses.
 */
static unsigned asked_node(const struct port *from, unsigned asked)
{
	return !is_separate && plugged_nodes > FEW && asked <= MAX_NODE && asked != from->node ? asked : 0;
}

static bool is_packet(const unsigned char *frame, size_t length)
{
	return length >= HEADER_BYTES + IP_BYTES && frame[12] == 8 && !frame[13];
}

static bool is_packet6(const unsigned char *frame, size_t length)
{
	return length >= HEADER_BYTES + IP6_BYTES && frame[12] == 0x86 && frame[13] == 0xdd;
}

/* The way out of the cluster's address that a packet is from, or -1. */
static int source_uplink(const unsigned char *frame, size_t length)
{
	unsigned char address[16] = { [10] = 0xff, [11] = 0xff };

	if (is_packet6(frame, length))
		memcpy(address, frame + HEADER_BYTES + 8, sizeof address);
	else if (is_packet(frame, length))
		memcpy(address + 12, frame + HEADER_BYTES + 12, 4);
	else
		return -1;
	for (int way = 0; way < NODES; way++)
		if (!memcmp(sources[way], address, sizeof address))
			return way;
	return -1;
}

/* The ports of a packet; its protocol is 0 if it has none. */
struct flow {
	unsigned protocol, from, to;
};

static struct flow flow_of(const unsigned char *frame, size_t length)
{
	const bool is_ipv6 = is_packet6(frame, length);
	const unsigned char *packet = frame + HEADER_BYTES;
	const unsigned char *numbers = packet + (is_ipv6 ? IP6_BYTES : (packet[0] & 0xfU) * 4);
	const unsigned protocol = packet[is_ipv6 ? 6 : 9];

	if ((protocol != TCP && protocol != UDP) || numbers + 4 > frame + length)
		return (struct flow){ 0 };
	return (struct flow){ protocol, numbers[0] * 256U + numbers[1], numbers[2] * 256U + numbers[3] };
}

/* Only root can send from corosync's ports. A later fragment has a user's data in place of ports. */
static bool is_urgent(const unsigned char *frame, size_t length)
{
	const unsigned char *packet = frame + HEADER_BYTES;
	struct flow flow = { 0 };

	if (is_packet(frame, length) && !(packet[6] & 0x1f) && !packet[7])
		flow = flow_of(frame, length);
	return is_arp(frame) || (flow.protocol == UDP && (flow.from == RING_PORT || flow.from == RING_PORT - 1));
}

/* The way out of a packet from the cluster's address whose way is `source`: its port's, if that is published. */
static struct port *cluster_uplink(unsigned source, const unsigned char *frame, size_t length)
{
	struct flow flow = flow_of(frame, length);
	unsigned way = 0;

	if (flow.protocol == TCP)
		way = tcp_uplinks[source][flow.from];
	else if (flow.protocol == UDP)
		way = udp_uplinks[source][flow.from];
	return &ports[CLUSTER][way ? way : source];
}

/* The way out for a node's frame to this gateway; NULL if the node may not send the frame there. */
static struct port *way_out(const struct port *from, unsigned gateway, const unsigned char *frame, size_t length)
{
	int source = source_uplink(frame, length);

	if (source >= 0)
		return cluster_uplink((unsigned)source, frame, length);
	if (gateway == GATEWAY)
		return &ports[UPLINK][from->node];
	return is_arp(frame) ? &ports[CLUSTER][0] : NULL;
}

/* Frames that follow each other to one port, not sent yet: one system call for all of them. */
struct run {
	struct port *to;
	unsigned count;
	struct iovec parts[BATCH];
};

static void flush(struct run *run)
{
	if (run->count && is_present(run->to))
		send_frames(run->to, run->parts, run->count);
	run->count = 0;
}

static void append(struct run *run, struct port *to, const struct iovec *part)
{
	if (run->to != to || run->count == BATCH)
		flush(run);
	run->to = to;
	run->parts[run->count++] = *part;
}

/* Whether a frame is ARP, or a neighbour solicitation or advertisement of IPv6. */
static bool finds_neighbour(const unsigned char *frame, size_t length)
{
	const unsigned char *packet = frame + HEADER_BYTES;

	if (length > HEADER_BYTES + IP6_BYTES && is_packet6(frame, length))
		return packet[6] == IPPROTO_ICMPV6 && (packet[IP6_BYTES] == 135 || packet[IP6_BYTES] == 136);
	return length >= HEADER_BYTES && is_arp(frame);
}

static void pass(struct port *from, struct port *to, const struct iovec *part, struct run *run)
{
	const unsigned char *frame = part->iov_base;
	const enum network network = network_of(frame);
	const struct faults *faults = &active[network];
	const struct link *link = &faults->link[from->node][to->node];
	const size_t tag = is_tagged(frame) ? VLAN_BYTES : 0;
	const bool is_split = faults->group[from->node] != faults->group[to->node];
	const bool is_slow = replay || link->delay_us || link->jitter_us || link->reorder_ppm;

	/* Without ARP, a cut in one direction would soon be a cut in both. */
	if (network == TEST_NETWORK && finds_neighbour(frame + tag, part->iov_len - tag)) {
		append(run, to, part);
		return;
	}
	/* The kernels send IPv6 multicasts by themselves. */
	if (network == TEST_NETWORK && frame[0] != 0x33)
		traffic[from->node][to->node]++;
	if (is_split || happens(link->drop_ppm)) {
		from->counters.faulted++;
		return;
	}
	for (int copies = happens(link->duplicate_ppm) ? 2 : 1; copies; copies--) {
		/* After a delay is removed, a new frame still follows the delayed frames. */
		if (is_slow || (delayed_count && last_due[network][from->node][to->node] > now_ns()))
			delay(from, to, link, part);
		else
			append(run, to, part);
	}
}

static void send_out(struct port *from, unsigned gateway, const struct iovec *part, struct run *run)
{
	struct port *way = way_out(from, gateway, part->iov_base, part->iov_len);

	if (to_main->fd >= 0)
		append(run, to_main, part);
	else if (!way)
		from->counters.spoofed++;
	else if (way->fd < 0)
		from->counters.unknown++;
	else
		append(run, way, part);
}

static void multicast(struct port *from, const struct iovec *part, struct run *run)
{
	for (unsigned number = 0; number < NODES; number++) {
		struct port *node = &ports[NODE][number], *trunk = &ports[TRUNK][number];

		if (node != from && node->fd >= 0)
			pass(from, node, part, run);
		if (trunk->fd >= 0 && trunk != trunk_to(from->node))
			append(run, trunk, part);
	}
}

static void forward(struct port *from, const struct iovec *part, struct run *run)
{
	const unsigned char *frame = part->iov_base;
	const unsigned owner = owner_of(frame), asked = asked_address(frame, part->iov_len);
	struct port *const asked_port = &ports[NODE][asked_node(from, asked)];

	if (part->iov_len < HEADER_BYTES || part->iov_len > FRAME_BYTES)
		from->counters.malformed++;
	else if (owner_of(frame + 6) != from->node)
		from->counters.spoofed++;
	else if (is_gateway(asked) || is_gateway(owner))
		send_out(from, is_gateway(asked) ? asked : owner, part, run);
	else if (frame[0] & 1 && asked_port->fd >= 0)
		pass(from, asked_port, part, run);
	else if (frame[0] & 1)
		multicast(from, part, run);
	else if (owner && owner <= MAX_NODE && owner != from->node && ports[NODE][owner].fd >= 0)
		pass(from, &ports[NODE][owner], part, run);
	else if (trunk_to(owner) && trunk_to(owner) != trunk_to(from->node))
		append(run, trunk_to(owner), part);
	else
		from->counters.unknown++;
}

/* ---- receiving ---- */

static int receive_batch(int fd, struct mmsghdr *messages, struct iovec *parts)
{
	for (unsigned i = 0; i < BATCH; i++) {
		parts[i] = (struct iovec){ batch[i], FRAME_BYTES };
		messages[i] = (struct mmsghdr){ .msg_hdr = { .msg_iov = &parts[i], .msg_iovlen = 1 } };
	}
	return recvmmsg(fd, messages, BATCH, MSG_DONTWAIT, NULL);
}

/* Add a frame to the digest of the replay, with FNV-1a. */
static void hash_frame(const struct iovec *part)
{
	const unsigned char *bytes = part->iov_base;
	uint64_t digest = replay->digest;

	for (size_t i = 0; i < part->iov_len; i++)
		digest = (digest ^ bytes[i]) * 0x100000001b3U;
	replay->digest = digest;
	replay->entries++;
}

static void read_node(struct port *port, uint32_t events)
{
	struct mmsghdr messages[BATCH];
	struct iovec parts[BATCH];
	struct run run = { 0 };
	int count = receive_batch(port->fd, messages, parts);
	/* ECONNRESET: the node died with frames unread. Its sent frames can still be read. */
	bool ended = count < 0 && !is_full(errno) && errno != ECONNRESET;

	for (int i = 0; i < count; i++) {
		parts[i].iov_len = messages[i].msg_len;
		/* An empty message and the end of the connection differ only in the hangup. */
		ended = !messages[i].msg_len && events & (EPOLLHUP | EPOLLRDHUP);
		if (ended)
			break;
		port->counters.frames_in++;
		if (messages[i].msg_hdr.msg_flags & MSG_TRUNC || !messages[i].msg_len)
			port->counters.malformed++;
		else {
			if (parts[i].iov_len >= HEADER_BYTES)
				capture(&parts[i]);
			if (replay)
				hash_frame(&parts[i]);
			forward(port, &parts[i], &run);
		}
	}
	flush(&run);
	if (ended)
		lose(port);
}

/* The receiving node of a frame from one of the cluster's ways; corrects the frame's address. */
static unsigned receiver_for_cluster(unsigned char *frame)
{
	unsigned asker = owner_of(frame);

	if (is_arp(frame) && asker && asker <= MAX_NODE)
		return asker;
	/* An uplink does not know which node is the director. */
	memcpy(frame, (unsigned char[]){ 2, 0, 0, 0, 0, (unsigned char)director }, 6);
	return director;
}

static void deliver_from_uplink(struct port *uplink, struct iovec part, struct run *run)
{
	unsigned char *frame = part.iov_base;
	const bool is_cluster = uplink->kind == CLUSTER;
	struct port *node = &ports[NODE][is_cluster ? receiver_for_cluster(frame) : uplink->node];

	uplink->counters.frames_in++;
	capture(&part);
	if (owner_of(frame + 6) != (is_cluster ? CLUSTER_GATEWAY : GATEWAY))
		uplink->counters.spoofed++;
	else if (!is_present(node))
		uplink->counters.unknown++;
	else
		append(run, node, &part);
}

static void deliver_from_trunk(struct port *inlet, unsigned receiver, struct iovec part, struct run *run)
{
	const struct port *trunk = &ports[TRUNK][inlet->node];
	const unsigned sender = owner_of((unsigned char *)part.iov_base + 6);

	inlet->counters.frames_in++;
	if (receiver && receiver <= MAX_NODE && trunk == to_main)
		append(run, &ports[NODE][receiver], &part);
	else if (!receiver && trunk_to(sender) == trunk)
		forward(&ports[NODE][sender], &part, run);
	else
		inlet->counters.spoofed++;
}

/* Hand on every whole frame in bytes[0..used); return how much that was, or -1 for garbage. */
static ssize_t take_frames(struct port *uplink, unsigned char *bytes, size_t used)
{
	struct run run = { 0 };
	size_t at = 0;
	bool garbage = false;

	while (used - at >= PREFIX_BYTES) {
		const unsigned receiver = uplink->kind == TRUNK_IN ? bytes[at] : 0;
		uint32_t length;

		memcpy(&length, bytes + at, sizeof length);
		length = ntohl(length) - (receiver << RECEIVER_SHIFT);
		garbage = length < HEADER_BYTES || length > FRAME_BYTES;
		if (garbage || used - at - PREFIX_BYTES < length)
			break;
		const struct iovec part = { bytes + at + PREFIX_BYTES, length };

		if (uplink->kind == TRUNK_IN)
			deliver_from_trunk(uplink, receiver, part, &run);
		else
			deliver_from_uplink(uplink, part, &run);
		at += PREFIX_BYTES + length;
	}
	flush(&run);
	return garbage ? -1 : (ssize_t)at;
}

static void read_uplink(struct port *port)
{
	/* All of `batch` as one buffer: it is idle here, and an uplink sends many small frames. */
	unsigned char *bytes = &batch[0][0];
	const size_t room = sizeof batch - port->inbox_used;
	ssize_t got, taken;

	memcpy(bytes, port->inbox, port->inbox_used);
	got = port->kind == TRUNK_IN ? read(port->fd, bytes + port->inbox_used, room) :
				       recv(port->fd, bytes + port->inbox_used, room, MSG_DONTWAIT);
	if (got < 0 && is_full(errno))
		return;
	if (got <= 0) {
		lose(port);
		return;
	}
	got += (ssize_t)port->inbox_used;
	taken = take_frames(port, bytes, (size_t)got);
	if (taken < 0) {
		port->counters.malformed++;
		lose(port);
		return;
	}
	port->inbox_used = (size_t)(got - taken);
	memcpy(port->inbox, bytes + taken, port->inbox_used);
}

/* ---- control ---- */

static bool names_port(const struct request *request)
{
	return request->port < PORT_KINDS && request->node <= MAX_NODE && (request->node || request->port >= CLUSTER);
}

static bool names_link(const struct request *request)
{
	bool all = !request->node && !request->peer;
	bool pair = request->node >= 1 && request->node <= MAX_NODE && request->peer >= 1 && request->peer <= MAX_NODE;

	return (all || pair) && request->drop_ppm <= PPM && request->delay_us <= LONGEST_DELAY_US &&
	       request->jitter_us <= LONGEST_DELAY_US;
}

static void draft_link(const struct request *request)
{
	struct link link = { request->drop_ppm, request->delay_us, request->jitter_us, 0, 0 };

	if (request->kind == DISORDER) {
		link = draft.link[request->node][request->peer];
		link.reorder_ppm = request->reorder_ppm;
		link.duplicate_ppm = request->duplicate_ppm;
	}
	if (request->node) {
		draft.link[request->node][request->peer] = link;
		return;
	}
	for (unsigned from = 0; from < NODES; from++)
		for (unsigned to = 0; to < NODES; to++)
			draft.link[from][to] = link;
}

static int publish(const struct request *request)
{
	const unsigned protocol = request->peer >> 16;

	if (request->node > MAX_NODE || request->source > MAX_NODE || (protocol != TCP && protocol != UDP))
		return EINVAL;
	(protocol == TCP ? tcp_uplinks : udp_uplinks)[request->source][request->peer & 0xffff] =
		(unsigned char)request->node;
	return 0;
}

/* Run a request; return 0 or an errno. The caller closes *fd, which is -1 if absent or taken. */
static int obey(const struct request *request, struct iovec *frame, int *fd)
{
	struct port *port = names_port(request) ? &ports[request->port][request->node] : NULL;
	int error = 0;

	if (request->kind == SEND ? frame->iov_len < HEADER_BYTES : frame->iov_len > 0)
		return EINVAL;
	switch ((enum request_kind)request->kind) {
	case ATTACH:
		error = !port || *fd < 0 ? EINVAL : plug(port, *fd);
		if (!error)
			*fd = -1;
		return error;
	case DETACH:
		if (!port)
			return EINVAL;
		unplug(port);
		port->unreported = false;
		return 0;
	case STATS:
		return port ? 0 : EINVAL;
	case CLEAR:
		memset(&draft, 0, sizeof draft);
		return 0;
	case GROUP:
		if (!port || request->peer > MAX_NODE)
			return EINVAL;
		draft.group[request->node] = request->peer;
		return 0;
	case COUNT:
		return 0;
	case CAPTURE:
		if (*fd < 0 || request->peer > 1 || capture_fds[request->peer] >= 0)
			return EINVAL;
		capture_fds[request->peer] = *fd;
		*fd = -1;
		return 0;
	case SEPARATE:
		is_separate = true;
		return 0;
	case LINK:
	case DISORDER:
		if (!names_link(request))
			return EINVAL;
		draft_link(request);
		return 0;
	case COMMIT:
		if (request->peer >= NETWORKS)
			return EINVAL;
		active[request->peer] = draft;
		return 0;
	case DIRECT:
		if (request->node > MAX_NODE)
			return EINVAL;
		choose_director(request->node);
		return 0;
	case PUBLISH:
		return publish(request);
	case SOURCE:
		if (request->node > MAX_NODE)
			return EINVAL;
		memcpy(sources[request->node], request->address, sizeof request->address);
		return 0;
	case SEND:
		if (!port || port->kind != NODE)
			return EINVAL;
		if (is_present(port))
			send_frames(port, frame, 1);
		return 0;
	case ROUTE:
		if (!port || port->kind != NODE || request->peer > MAX_NODE)
			return EINVAL;
		if (port->fd >= 0 || port->trunk)
			return EEXIST;
		port->trunk = &ports[TRUNK][request->peer];
		return 0;
	}
	return EINVAL;
}

static uint64_t count_traffic(void)
{
	static const struct link whole;
	uint64_t count = 0;

	for (unsigned from = 0; from < NODES; from++)
		for (unsigned to = 0; to < NODES; to++)
			if (draft.group[from] != draft.group[to] || memcmp(&draft.link[from][to], &whole, sizeof whole))
				count += traffic[from][to];
	return count;
}

static void prepare_answer(const struct request *request, int error)
{
	answer = (struct report){
		.kind = DONE,
		.port = request->port,
		.node = request->node,
		.error = (uint32_t)error,
	};
	if (request->kind == STATS && !error)
		answer.counters = ports[request->port][request->node].counters;
	if (request->kind == COUNT)
		answer.counters.faulted = count_traffic();
	answer_waits = true;
}

/* The descriptor that came with a message, or -1. */
static int take_descriptor(struct msghdr *message)
{
	const struct cmsghdr *head = CMSG_FIRSTHDR(message);
	int fd = -1;

	if (head && head->cmsg_level == SOL_SOCKET && head->cmsg_type == SCM_RIGHTS &&
	    head->cmsg_len == CMSG_LEN(sizeof fd))
		memcpy(&fd, CMSG_DATA(head), sizeof fd);
	return fd;
}

/* Returns false at the end of the control socket. */
static bool read_control(void)
{
	struct request request = { 0 };
	struct iovec parts[] = { { &request, sizeof request }, { batch[0], FRAME_BYTES } };
	/* Without padding, only one descriptor fits: the kernel closes any others, and sets MSG_CTRUNC. */
	_Alignas(struct cmsghdr) char room[CMSG_LEN(sizeof(int))];
	struct msghdr message = {
		.msg_iov = parts,
		.msg_iovlen = 2,
		.msg_control = room,
		.msg_controllen = sizeof room,
	};
	ssize_t got = recvmsg(CONTROL_FD, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
	int fd, error = EINVAL;

	if (got < 0 && is_full(errno))
		return true;
	if (got <= 0)
		return false;
	fd = take_descriptor(&message);
	if ((size_t)got >= sizeof request && !(message.msg_flags & (MSG_TRUNC | MSG_CTRUNC))) {
		parts[1].iov_len = (size_t)got - sizeof request;
		error = obey(&request, &parts[1], &fd);
	}
	if (fd >= 0)
		close(fd);
	prepare_answer(&request, error);
	return true;
}

/* Returns false when the control socket is full. */
static bool tell(const struct report *report)
{
	if (send(CONTROL_FD, report, sizeof *report, MSG_DONTWAIT | MSG_NOSIGNAL) >= 0)
		return true;
	if (errno == EPIPE || errno == ECONNRESET)
		exit(0);
	if (!is_full(errno))
		die("send to the supervisor");
	return false;
}

static bool send_events(void)
{
	if (answer_waits) {
		if (!tell(&answer))
			return false;
		answer_waits = false;
	}
	for (unsigned i = 0; has_unreported && i < PORT_KINDS * NODES; i++) {
		struct port *port = &ports[i / NODES][i % NODES];
		struct report report = { .kind = CLOSED, .port = port->kind, .node = port->node };

		if (!port->unreported)
			continue;
		if (!tell(&report))
			return false;
		port->unreported = false;
	}
	has_unreported = false;
	return true;
}

/* Requests are read only when the last answer has left, so a supervisor that never reads costs nothing. */
static void report_and_watch_control(void)
{
	uint32_t room = send_events() ? 0 : EPOLLOUT;
	uint32_t events = (answer_waits ? 0 : EPOLLIN) | room;

	if (events != control_events)
		watch_fd(EPOLL_CTL_MOD, CONTROL_FD, TAG_CONTROL, events);
	control_events = events;
}

/* ---- main loop ---- */

static void serve_port(uint32_t tag, uint32_t events)
{
	struct port *port = &ports[tag >> 8][tag & 0xff];

	if (port->fd >= 0 && events & EPOLLOUT)
		drain(port);
	/* epoll always reports EPOLLHUP: a paused uplink that ended would spin here if it were not read. */
	if (port->fd < 0 || !(events & (EPOLLIN | EPOLLHUP | EPOLLERR | EPOLLRDHUP)))
		return;
	if (port->kind == NODE)
		read_node(port, events);
	else if (port->kind == TRUNK)
		lose(port);
	else
		read_uplink(port);
}

/* Returns false when the supervisor is gone. */
static bool serve_once(int timeout_ms)
{
	struct epoll_event events[EVENTS];
	int count = epoll_wait(epoll_fd, events, EVENTS, timeout_ms);
	bool continues = true;

	if (count < 0 && errno != EINTR)
		die("epoll_wait");
	for (int i = 0; i < count && continues; i++) {
		if (events[i].data.u32 == TAG_TIMER)
			deliver_due();
		else if (events[i].data.u32 != TAG_CONTROL)
			serve_port(events[i].data.u32, events[i].events);
		else if (!answer_waits)
			continues = read_control();
		else
			continues = !(events[i].events & (EPOLLHUP | EPOLLERR));
	}
	report_and_watch_control();
	return continues;
}

static void set_up(int epoll)
{
	/* Also when the supervisor's end of the control socket leaked into a process that outlives it. */
	if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0)
		die("prctl");
	signal(SIGPIPE, SIG_IGN);
	for (unsigned i = 0; i < PORT_KINDS * NODES; i++) {
		struct port *port = &ports[i / NODES][i % NODES];

		*port = (struct port){ .fd = -1, .kind = (enum port_kind)(i / NODES), .node = i % NODES };
		TAILQ_INIT(&port->held);
	}
	epoll_fd = epoll;
	timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
	if (epoll_fd < 0 || timer_fd < 0)
		die("epoll_create1 or timerfd_create");
	watch_fd(EPOLL_CTL_ADD, CONTROL_FD, TAG_CONTROL, control_events);
	watch_fd(EPOLL_CTL_ADD, timer_fd, TAG_TIMER, EPOLLIN);
}

static void run_in_real_time(void)
{
	if (getrandom(&random_state, sizeof random_state, 0) != sizeof random_state)
		die("getrandom");
	while (serve_once(-1))
		set_timer();
}

static void run_in_slices(int state_fd, int socket_fd)
{
	char byte;

	replay = mmap(NULL, sizeof *replay, PROT_READ | PROT_WRITE, MAP_SHARED, state_fd, 0);
	if (replay == MAP_FAILED)
		die("mmap");
	random_state = replay->seed;
	while (read(socket_fd, &byte, 1) == 1 && serve_once(0)) {
		deliver_due();
		report_and_watch_control();
		replay->wake_ns = (int64_t)next_due();
		if (write(socket_fd, &byte, 1) != 1)
			return;
	}
}

int main(int argc, char **argv)
{
	if (argc == 5 && !strcmp(argv[1], "--replay")) {
		set_up(atoi(argv[4]));
		run_in_slices(atoi(argv[2]), atoi(argv[3]));
		return 0;
	}
	/* Does this host's C library load the program? */
	if (argc > 1)
		return strcmp(argv[1], "--check") != 0;
	set_up(epoll_create1(EPOLL_CLOEXEC));
	run_in_real_time();
	return 0;
}

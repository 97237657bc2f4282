/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Reads the kernel's requests from the channel of /dev/ssi, which are the operations of this node's processes on remote
 * objects.
 *
 * The I/O proxy serves the handles that have a route to an object, and ssid decides all other requests. The launcher
 * keeps the channel open, so if this I/O proxy is killed, the kernel repeats the unanswered requests to the next one.
 */
#include "requests.h"
#include "controls.h"

#include <linux/fuse.h>
#include <signal.h>
#include <sys/syscall.h>

#define RESENT ((uint64_t)1 << 63) /* set in the number of a request that the kernel repeats */
#define WHOSE 0x80085301	   /* ssid's own ioctl: returns a descriptor's handle */
#define POLLED "/run/ssi/porter.polled"
#define NOTIFY_RESEND 7

enum {
	ERESTARTSYS = 512, /* the kernel returns EINTR or restarts the call */
	MOST_POLLED = 16384,
	MOST_TAKEN = 16, /* requests in one iteration of the loop */
	MOST_REQUEST = FRAME_MOST_DATA,
	LARGE = 16 * 1024,
};

static int channel = -1;
static struct request *spare; /* the kernel's next request is read there */
static int asked[2], told[2]; /* pipes; see below */
static uint64_t *all_polled;

bool has_channel(void)
{
	return channel >= 0;
}

/* -- answers for the kernel ----------------------------------------------------------------------- */

/*
 * The device looks up each page of a read or write separately, which takes longer than copying the
 * page twice. So large data goes through a pipe.
 */
static void make_pipe(int pair[2])
{
	if (pipe2(pair, O_CLOEXEC) || fcntl(pair[1], F_SETPIPE_SZ, 2 * MOST_REQUEST) < 0) {
		perror("porter: cannot create a pipe");
		exit(1);
	}
}

static void empty_pipe(int from, size_t size)
{
	while (size) {
		const ssize_t got = read(from, spare->packet, size < MOST_REQUEST ? size : MOST_REQUEST);

		if (got <= 0)
			break;
		size -= (size_t)got;
	}
}

static ssize_t read_channel(void *place)
{
	const ssize_t got = splice(channel, NULL, asked[1], NULL, MOST_REQUEST, SPLICE_F_NONBLOCK);

	return got > 0 ? read(asked[0], place, (size_t)got) : got;
}

/* A kernel without cuse-forwarder.patch refuses ERESTARTSYS, and the caller would wait for ever. */
static void write_interrupted(const void *refused)
{
	struct fuse_out_header out;

	memcpy(&out, refused, sizeof(out));
	if (errno != EINVAL || out.error != -ERESTARTSYS)
		return;
	out.error = -EINTR;
	(void)!write(channel, &out, sizeof(out));
}

static void write_channel(const struct iovec *parts, int count, size_t size)
{
	/* The write fails if the caller has been killed. */
	if (size < LARGE) {
		if (writev(channel, parts, count) < 0)
			write_interrupted(parts->iov_base);
	} else if (writev(told[1], parts, count) == (ssize_t)size && splice(told[0], NULL, channel, NULL, size, 0) < 0)
		empty_pipe(told[0], size);
}

static void say(uint64_t unique, int64_t result, const void *head, size_t size, const void *data, size_t length)
{
	struct fuse_out_header out = { .len = sizeof(out), .unique = unique };
	struct iovec parts[] = {
		{ .iov_base = &out, .iov_len = sizeof(out) },
		{ .iov_base = (void *)(uintptr_t)head, .iov_len = size },
		{ .iov_base = (void *)(uintptr_t)data, .iov_len = length },
	};

	if (result < 0)
		out.error = result == -EINTR ? -ERESTARTSYS : (int32_t)result;
	else
		out.len += (uint32_t)(size + length);
	write_channel(parts, result < 0 ? 1 : 3, out.len);
}

static void wake_poller(uint64_t polled)
{
	const struct {
		struct fuse_out_header head;
		struct fuse_notify_poll_wakeup_out out;
	} said = {
		.head = { .len = sizeof(said), .error = FUSE_NOTIFY_POLL },
		.out = { .kh = polled },
	};

	(void)!write(channel, &said, sizeof(said));
}

/*
 * Records a poll handle whose process sleeps in poll(), so that the next I/O proxy wakes the process if this one is
 * killed. Returns NULL if the table is full.
 */
static uint64_t *note_polled(uint64_t polled)
{
	uint64_t *place = all_polled;

	while (place < all_polled + MOST_POLLED && *place)
		place++;
	if (place == all_polled + MOST_POLLED)
		return NULL;
	*place = polled;
	return place;
}

static void begin_polled(void)
{
	all_polled = map_file(POLLED, MOST_POLLED * sizeof(*all_polled));
	for (uint64_t *place = all_polled; place < all_polled + MOST_POLLED; place++) {
		if (*place)
			wake_poller(*place);
		*place = 0;
	}
}

/* Returns the size of the reply's header, which precedes the data and begins with the result. */
static size_t size_of_head(uint32_t operation)
{
	switch (operation) {
	case FUSE_WRITE:
		return sizeof(struct fuse_write_out);
	case FUSE_IOCTL:
		return sizeof(struct fuse_ioctl_out);
	case FUSE_POLL:
		return sizeof(struct fuse_poll_out);
	case FUSE_LSEEK:
		return sizeof(struct fuse_lseek_out);
	default:
		return 0;
	}
}

void answer_kernel(const struct request *request, int64_t result, const void *data, size_t length)
{
	const bool is_queues = request->operation == FUSE_IOCTL && request->head.kind == KIND_QUEUE;
	const int64_t head[2] = { is_queues ? request->head.value : result };

	if (result == -EPIPE && request->operation == FUSE_WRITE && request->head.kind == KIND_FILE)
		(void)syscall(SYS_tkill, ((const struct fuse_in_header *)(const void *)request->packet)->pid, SIGPIPE);
	if (request->state == REQUEST_ASKED)
		say(request->unique, result, head, size_of_head(request->operation), data, length);
	if (request->polled) {
		wake_poller(*request->polled);
		*request->polled = 0;
	}
}

/* -- requests -------------------------------------------------------------------------------------- */

/* A large request keeps its read buffer, and the I/O proxy allocates a new spare. */
static struct request *add_request(enum request_state state, const void *data, size_t length)
{
	struct request *request = spare;

	if (length >= LARGE && data == spare->packet) {
		spare = new_request(MOST_REQUEST);
		request->length = length;
	} else {
		request = new_request(length);
		memcpy(request->packet, data, length);
	}
	begin_request(request, state);
	return request;
}

static void report_interrupt(const struct request *request)
{
	const struct {
		struct fuse_in_header head;
		struct fuse_interrupt_in in;
	} interrupt = {
		.head = { .len = sizeof(interrupt), .opcode = FUSE_INTERRUPT },
		.in = { .unique = request->unique },
	};
	const struct frame head = { .type = FRAME_REQUEST, .length = sizeof(interrupt) };

	notify_daemon(&head, &interrupt);
}

/* Truncates a write to the limit of ssid's packets: the caller sees a short write. */
static void limit_request(struct request *request)
{
	struct fuse_in_header *in = (void *)request->packet;
	struct fuse_write_in *write = (void *)(in + 1);

	if (in->opcode != FUSE_WRITE || write->size <= FRAME_MOST_PACKET)
		return;
	in->len -= write->size - FRAME_MOST_PACKET;
	write->size = FRAME_MOST_PACKET;
	request->length = in->len;
}

static void report_request(const struct request *request)
{
	const struct frame head = {
		.type = FRAME_REQUEST,
		.id = request->unique,
		.length = (uint32_t)request->length,
		.value = request->about,
	};

	notify_daemon(&head, request->packet);
	if (request->cancelled)
		report_interrupt(request);
}

void repeat_requests(void)
{
	for (const struct request *request = requests; request; request = request->next)
		if (request->state == REQUEST_DECIDED)
			report_request(request);
}

void take_reply(const struct frame *head, const void *data)
{
	for (struct request *request = requests; request; request = request->next) {
		if (request->state != REQUEST_DECIDED || request->unique != head->id)
			continue;
		if (write(channel, data, head->length) < 0 && head->length >= sizeof(struct fuse_out_header))
			write_interrupted(data);
		if (request->saved)
			request->saved->unique = 0;
		end_request(request);
		return;
	}
}

/* Whether a request addresses an open file; its body then begins with the handle. */
static bool has_handle(const struct fuse_in_header *in)
{
	switch (in->opcode) {
	case FUSE_IOCTL:
		return ((const struct fuse_ioctl_in *)(in + 1))->cmd != WHOSE;
	case FUSE_READ:
	case FUSE_WRITE:
	case FUSE_POLL:
	case FUSE_SETLK:
	case FUSE_SETLKW:
	case FUSE_LSEEK:
	case FUSE_FSYNC:
		return true;
	default:
		return false;
	}
}

static struct request *decide(const struct fuse_in_header *in)
{
	struct request *request = add_request(REQUEST_DECIDED, in, in->len);
	const pid_t ghost = has_handle(in) ? find_ghost((pid_t)in->pid) : 0;

	request->unique = in->unique;
	limit_request(request);
	if (ghost) {
		((struct fuse_in_header *)(void *)request->packet)->pid = (uint32_t)ghost;
		request->about = REQUEST_OF_GHOST;
	}
	report_request(request);
	return request;
}

static void report_close(struct saved_close *entry)
{
	const struct {
		struct fuse_in_header head;
		struct fuse_release_in in;
	} release = {
		.head = { .len = sizeof(release), .opcode = FUSE_RELEASE, .unique = entry->unique },
		.in = { .fh = entry->handle },
	};

	decide(&release.head)->saved = entry;
	/* The write fails if an earlier I/O proxy has answered already. */
	say(entry->unique, 0, NULL, 0, NULL, 0);
}

/* A process that closes a ghost's descriptor does not wait for ssid to record the close, unless the table is full. */
static void take_close(const struct fuse_in_header *in, uint64_t handle)
{
	struct saved_close *entry = save_close(in->unique, handle);

	if (entry)
		report_close(entry);
	else
		decide(in);
}

/* Answers immediately if the ioctl is unknown, or if the kernel has not fetched the argument yet. */
static bool prepare_control(struct frame *head, const struct fuse_in_header *request)
{
	const struct fuse_ioctl_in *in = (const void *)(request + 1);
	const struct control *control = find_control(in->cmd);
	const uint64_t unique = request->unique;
	const int refused = head->kind == KIND_FIFO ? CONTROL_DEVICE | CONTROL_VALUE | CONTROL_SETS :
			    head->kind == KIND_FILE ? CONTROL_DEVICE :
						      0;
	struct {
		struct fuse_ioctl_out out;
		struct fuse_ioctl_iovec places[2];
	} again = { .out = { .flags = FUSE_IOCTL_RETRY } };

	if (!control || control->flags & refused) {
		say(unique, -ENOTTY, NULL, 0, NULL, 0);
		return false;
	}
	if (control->given != in->in_size || control->returned != in->out_size) {
		again.out.in_iovs = control->given ? 1 : 0;
		again.out.out_iovs = control->returned ? 1 : 0;
		again.places[0] = (struct fuse_ioctl_iovec){ .base = in->arg, .len = control->given };
		again.places[again.out.in_iovs] =
			(struct fuse_ioctl_iovec){ .base = in->arg, .len = control->returned };
		say(unique, 0, &again.out, sizeof(again.out), again.places,
		    (again.out.in_iovs + again.out.out_iovs) * sizeof(again.places[0]));
		return false;
	}
	if (head->kind == KIND_FILE && control->flags & (CONTROL_SETS | CONTROL_SESSION)) {
		decide(request);
		return false;
	}
	head->operation = control->flags & CONTROL_VALUE ? OPERATION_IOCTL_VALUE : OPERATION_IOCTL;
	head->value = in->cmd;
	head->size = control->flags & CONTROL_VALUE ? (uint32_t)in->arg : control->returned;
	head->length = control->given;
	return true;
}

/* Message queue operations are ioctls that no process can issue (mqueue-elsewhere.patch). */
static size_t prepare_queue(struct frame *head, const struct fuse_in_header *request)
{
	const struct fuse_ioctl_in *in = (const void *)(request + 1);
	struct ssi_mq_call words;

	memcpy(&words, in + 1, sizeof(words));
	head->offset = words.sec;
	head->size = words.nsec;
	head->flags = in->flags & O_NONBLOCK ? FLAG_NONBLOCK : 0;
	switch (in->cmd) {
	case SSI_MQ_SEND:
		head->operation = OPERATION_SEND;
		head->value = words.priority;
		head->length = in->in_size - (uint32_t)sizeof(words);
		break;
	case SSI_MQ_RECEIVE:
		head->operation = OPERATION_RECEIVE;
		head->value = (uint32_t)in->arg;
		break;
	case SSI_MQ_GETATTR:
		head->operation = OPERATION_GETATTR;
		break;
	default:
		decide(request);
		return 0;
	}
	return sizeof(*request) + sizeof(*in) + sizeof(words);
}

/* Converts a request to a call; returns the offset of the data, or 0 if no call is needed. */
static size_t prepare(struct frame *head, const struct fuse_in_header *in, const void *body)
{
	const struct fuse_read_in *read = body;
	const struct fuse_write_in *write = body;
	const struct fuse_poll_in *poll = body;
	const struct fuse_lk_in *lock = body;
	const struct fuse_lseek_in *seek = body;

	switch (in->opcode) {
	case FUSE_READ:
		head->operation = OPERATION_READ;
		head->value = read->size;
		head->offset = (int64_t)read->offset;
		head->flags = read->flags & O_NONBLOCK ? FLAG_NONBLOCK : 0;
		return sizeof(*in) + sizeof(*read);
	case FUSE_WRITE:
		head->operation = OPERATION_WRITE;
		head->length = write->size;
		head->offset = (int64_t)write->offset;
		head->flags = write->flags & O_NONBLOCK ? FLAG_NONBLOCK : 0;
		return sizeof(*in) + sizeof(*write);
	case FUSE_POLL:
		head->operation = OPERATION_WATCH;
		head->value = poll->events;
		head->flags = FLAG_NONBLOCK;
		return sizeof(*in) + sizeof(*poll);
	case FUSE_SETLK:
	case FUSE_SETLKW:
		head->operation = OPERATION_FLOCK;
		head->value = lock->lk.type == F_RDLCK ? LOCK_SH : lock->lk.type == F_WRLCK ? LOCK_EX : LOCK_UN;
		head->value |= in->opcode == FUSE_SETLK ? LOCK_NB : 0;
		return sizeof(*in);
	case FUSE_LSEEK:
		head->operation = OPERATION_SEEK;
		head->offset = (int64_t)seek->offset;
		head->value = seek->whence;
		return sizeof(*in);
	case FUSE_FSYNC:
		head->operation = OPERATION_SYNC;
		return sizeof(*in);
	default:
		if (head->kind == KIND_QUEUE)
			return prepare_queue(head, in);
		return prepare_control(head, in) ? sizeof(*in) + sizeof(struct fuse_ioctl_in) : 0;
	}
}

static void ask_there(const struct fuse_in_header *in, uint64_t handle, const struct route *route)
{
	struct frame head = {
		.type = FRAME_CALL,
		.kind = kind_of(route->handle),
		.owner = route->owner,
		.id = in->unique & ~RESENT,
		.end = end_of(route, handle),
	};
	struct request *request;
	size_t at;

	if (!route->owner && !(route->flags & ROUTE_MOVES)) {
		say(in->unique, -EIO, NULL, 0, NULL, 0);
		return;
	}
	at = prepare(&head, in, in + 1);
	if (!at)
		return;
	request = add_request(REQUEST_ASKED, in, in->len);
	request->unique = in->unique;
	request->handle = handle;
	request->operation = in->opcode;
	request->head = head;
	request->at = at;
	send_request(request);
}

static void interrupt(uint64_t unique)
{
	struct request *request = requests;

	while (request && (request->unique != unique || request->state > REQUEST_ASKED))
		request = request->next;
	if (request && request->state == REQUEST_ASKED) {
		cancel_request(request);
	} else if (request && !request->cancelled) {
		request->cancelled = true;
		report_interrupt(request);
	}
}

static void take_request(const struct fuse_in_header *in)
{
	const uint64_t handle = *(const uint64_t *)(in + 1);
	const bool is_far = has_handle(in) && kind_of(handle) != KIND_PROCESS;
	const struct route *route = is_far ? find_route(handle) : NULL;

	if (in->opcode == FUSE_INTERRUPT)
		interrupt(((const struct fuse_interrupt_in *)(in + 1))->unique);
	else if (in->opcode == FUSE_RELEASE && !in->nodeid && kind_of(handle) == KIND_FILE)
		take_close(in, handle);
	else if (!is_far || (route && in->opcode == FUSE_READ && route->flags & ROUTE_DECIDED))
		decide(in);
	else if (route)
		ask_there(in, handle, route);
	else /* the handle led to a node that has died */
		say(in->unique, -EIO, NULL, 0, NULL, 0);
}

/* -- answers of other nodes ------------------------------------------------------------------------ */

/* Arranges to wake the poller when events occur; the kernel then polls again. */
static void watch(const struct request *from)
{
	const struct fuse_poll_in *in = (const void *)(from->packet + sizeof(struct fuse_in_header));
	struct request *request = requests;
	uint64_t *polled;

	while (request &&
	       (request->state != REQUEST_WATCHES || *request->polled != in->kh || request->head.value != in->events))
		request = request->next;
	if (request)
		return;
	polled = note_polled(in->kh);
	if (!polled) {
		/* The kernel polls in a loop, but misses no event. */
		wake_poller(in->kh);
		return;
	}
	request = add_request(REQUEST_WATCHES, "", 0);
	request->handle = from->handle;
	request->operation = FUSE_POLL;
	request->head = from->head;
	request->head.id |= FRAME_WATCH;
	request->head.flags = 0;
	request->polled = polled;
	send_request(request);
}

bool is_for_daemon(struct request *request, int64_t result)
{
	const struct fuse_poll_in *in = (const void *)(request->packet + sizeof(struct fuse_in_header));

	if (request->operation == FUSE_POLL && !result && in->flags & FUSE_POLL_SCHEDULE_NOTIFY)
		watch(request);
	if (result != RESULT_BACKGROUND)
		return false;
	request->state = REQUEST_DECIDED;
	request->about |= REQUEST_IN_BACKGROUND;
	limit_request(request);
	report_request(request);
	return true;
}

/* -- the channel ----------------------------------------------------------------------------------- */

/* Whether a request of `length` bytes has all the bytes that its fields announce. */
static bool is_whole(const struct fuse_in_header *in, size_t length)
{
	const struct fuse_write_in *write = (const void *)(in + 1);
	const struct fuse_ioctl_in *control = (const void *)(in + 1);
	const size_t payload = length - sizeof(*in);

	if (in->len != length)
		return false;
	switch (in->opcode) {
	case FUSE_WRITE:
		return payload >= sizeof(*write) + write->size;
	case FUSE_IOCTL:
		return payload >= sizeof(*control) + control->in_size;
	case FUSE_POLL:
		return payload >= sizeof(struct fuse_poll_in);
	default:
		return true;
	}
}

static void on_channel(void *what, short events)
{
	(void)what;
	(void)events;
	for (int i = 0; i < MOST_TAKEN; i++) {
		const struct fuse_in_header *in = (const void *)spare->packet;
		const ssize_t got = read_channel(spare->packet);

		if (got >= (ssize_t)sizeof(*in)) {
			if (is_whole(in, (size_t)got))
				take_request(in);
			else
				say(in->unique, -EINVAL, NULL, 0, NULL, 0);
		} else if (got < 0 && errno != ENOENT && errno != EINTR) {
			/* ENOENT: the caller was killed before this read. */
			if (errno != EAGAIN) {
				perror("porter: /dev/ssi");
				channel = -1;
			}
			return;
		}
	}
}

void take_channel(int fd)
{
	const struct fuse_out_header again = { .len = sizeof(again), .error = NOTIFY_RESEND };

	close_one(channel);
	channel = fd;
	(void)fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK);
	if (!spare) {
		spare = new_request(MOST_REQUEST);
		make_pipe(asked);
		make_pipe(told);
		/* This answers the saved closes, so that the kernel does not repeat them as well. */
		load_closes(report_close);
	}
	/* The kernel repeats the requests that an earlier I/O proxy left unanswered. */
	(void)!write(fd, &again, sizeof(again));
	begin_polled();
}

void await_channel(void)
{
	if (channel >= 0)
		await(channel, POLLIN, on_channel, NULL);
}

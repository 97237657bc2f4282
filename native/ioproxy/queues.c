/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Performs the calls of other nodes' processes on this node's POSIX message queues.
 *
 * The I/O proxy opens and removes a queue with the caller's IDs. After the open, the descriptor limits the caller's
 * access. A worker makes the calls that block. For mq_notify(), a child of the I/O proxy receives the notification on
 * the caller's behalf.
 */
#include "ioproxy.h"

#include <limits.h>
#include <mqueue.h>
#include <signal.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>

enum {
	MOST_TEXT = 32 * 1024,
	QUEUE_BITS = 56, /* of a queue's id or an end's number */
};

/* A queue opened for other nodes. The entry lasts while the queue has a name or an end. */
struct queue {
	struct queue *next;
	uint64_t id, inode;
	int fd;
	char name[NAME_MAX + 1];
};

/* An end's state besides its descriptor. */
struct opened {
	struct queue *queue;
	uint32_t access;
	int line; /* to the child that receives the end's notification, or -1 */
	pid_t notified;
	bool noted; /* the notification has arrived */
};

/* A queue's replica after the name: this structure, then messages and ends, then answers. */
struct about {
	uint32_t mode, uid, gid;
	uint32_t most, size; /* messages, and bytes of each */
	uint32_t messages, ends, spare;
};

enum noted { NOT_NOTIFIED = 0, TO_NOTIFY = 1, NOTIFIED = 2 };

struct held {
	uint64_t number;
	uint32_t owner, access; /* O_RDWR and so on */
	uint32_t noted, spare;
};

static struct queue *queues;
static unsigned char text[MOST_TEXT];

/* -- queues ------------------------------------------------------------------------------------- */

/* Finds a queue by id or by inode; the unused argument is 0. */
static struct queue *find_queue(uint64_t id, uint64_t inode)
{
	struct queue *queue = queues;

	while (queue && queue->id != id && queue->inode != inode)
		queue = queue->next;
	return queue;
}

/* From now on the kernel reports the operations of this node's own processes on the queue. */
static struct queue *add_queue(int fd, uint64_t id, const char *name)
{
	struct queue queue = { .next = queues, .id = id, .fd = fcntl(fd, F_DUPFD_CLOEXEC, 0) };
	struct stat file;

	if (queue.fd < 0 || fstat(fd, &file) || ioctl(queue.fd, SSI_MQ_SHARE, 1)) {
		close_one(queue.fd);
		return NULL;
	}
	queue.inode = file.st_ino;
	(void)snprintf(queue.name, sizeof(queue.name), "%s", name);
	queues = copy_of(&queue, sizeof(queue));
	return queues;
}

static bool is_removed(const struct queue *queue)
{
	struct stat file;

	return fstat(queue->fd, &file) || !file.st_nlink;
}

static bool is_open(const struct queue *queue)
{
	for (const struct end *end = next_end(NULL, KIND_QUEUE); end; end = next_end(end, KIND_QUEUE))
		if (((const struct opened *)end->more)->queue == queue)
			return true;
	return false;
}

/* Leaves a queue without name and ends to local processes, if any. Returns whether the I/O proxy dropped the queue. */
static bool tidy(struct queue *queue)
{
	if (is_open(queue) || !is_removed(queue))
		return false;
	take_out(queues, queue);
	(void)ioctl(queue->fd, SSI_MQ_SHARE, 0);
	close(queue->fd);
	retire(queue);
	return true;
}

/* After a node's death: makes all nodes forget the unlinked queues that only that node had open. */
static void tidy_all(void)
{
	for (struct queue *queue = queues; queue; queue = queue->next) {
		const struct frame gone = { .type = FRAME_REMOVED, .kind = KIND_QUEUE, .end = queue->id };

		if (tidy(queue))
			notify_daemon(&gone, NULL);
	}
}

/* -- ends --------------------------------------------------------------------------------------- */

static struct end *add_opened(struct queue *queue, int fd, uint32_t owner, uint64_t number, uint32_t access)
{
	const struct opened opened = { .queue = queue, .access = access & O_ACCMODE, .line = -1 };

	return add_end((struct end){
		.kind = KIND_QUEUE,
		.owner = owner,
		.number = number,
		.fd = fd,
		.more = copy_of(&opened, sizeof(opened)),
	});
}

static void end_notes(struct opened *opened)
{
	if (opened->line < 0)
		return;
	(void)kill(opened->notified, SIGKILL);
	close(opened->line);
	opened->line = -1;
}

static void forget(struct end *end)
{
	end_notes(end->more);
}

static long open_queue_name(const char *name, uint32_t flags)
{
	return syscall(SYS_mq_open, name, (flags & O_ACCMODE) | O_CLOEXEC, 0, NULL);
}

/* Opens or removes a queue with the caller's IDs. Names are the kernel's, without a slash. */
static int64_t do_named(const struct call *call, char name[NAME_MAX + 2])
{
	const struct given given = read_given(call);
	int64_t result = -EPERM;

	if (!given.data)
		return -EINVAL;
	if (given.length > NAME_MAX)
		return -ENAMETOOLONG;
	memcpy(name, given.data, given.length);
	name[given.length] = 0;
	if (become(&given))
		result = failing(call->head.operation == OPERATION_OPEN ? open_queue_name(name, call->head.value) :
									  syscall(SYS_mq_unlink, name));
	become_root(&given);
	return result;
}

static void open_queue(struct call *call)
{
	char name[NAME_MAX + 2];
	const int fd = (int)do_named(call, name);
	struct mq_attr attributes = { 0 };
	struct queue *queue = NULL;
	struct stat file = { 0 };
	int64_t result = fd;

	if (fd >= 0 && (syscall(SYS_mq_getsetattr, fd, NULL, &attributes) || fstat(fd, &file))) {
		result = -errno;
	} else if (fd >= 0 && attributes.mq_msgsize > MOST_TEXT) {
		result = -EREMOTE;
	} else if (fd >= 0) {
		queue = find_queue(0, file.st_ino);
		queue = queue ? queue : add_queue(fd, make_number(QUEUE_BITS), name);
		result = queue ? 0 : -ENOMEM;
	}
	if (queue) {
		const struct ssi_mq_opened about = {
			.mode = file.st_mode,
			.uid = file.st_uid,
			.gid = file.st_gid,
			.size = (uint32_t)attributes.mq_msgsize,
		};
		const uint64_t number = make_number(QUEUE_BITS);

		(void)add_opened(queue, fd, call->head.owner, number, call->head.value);
		answer(call, (int64_t)number, &about, sizeof(about));
		return;
	}
	close_one(fd);
	answer(call, result, NULL, 0);
}

static void close_opened(struct call *call)
{
	struct end *end = call->end;
	struct queue *queue = ((struct opened *)end->more)->queue;

	call->end = NULL;
	call->object = queue->id;
	close_end(end);
	call->removes = tidy(queue);
	call->changes = !call->removes;
	answer(call, 0, NULL, 0);
}

static void unlink_queue(struct call *call)
{
	char name[NAME_MAX + 2] = "";
	const int64_t result = do_named(call, name);
	struct queue *queue = queues;

	while (queue && (strcmp(queue->name, name) || !is_removed(queue)))
		queue = queue->next;
	/* The caller receives the answer once all nodes know of the removal. */
	call->object = queue ? queue->id : make_number(QUEUE_BITS);
	call->removes = true;
	call->changes = queue && !tidy(queue);
	answer(call, result, NULL, 0);
}

/* -- sending and receiving ---------------------------------------------------------------------- */

static struct outcome transfer(const struct call *call, int fd, bool waits)
{
	const struct timespec at_once = { 0 };
	const struct timespec then = { .tv_sec = call->head.offset, .tv_nsec = call->head.size };
	const struct timespec *until = !waits ? &at_once : call->head.offset < 0 ? NULL : &then;
	const size_t most = call->head.value < MOST_TEXT ? call->head.value : (size_t)MOST_TEXT;
	struct outcome done = { .data = text };

	if (call->head.operation == OPERATION_SEND) {
		done.result = failing(syscall(SYS_mq_timedsend, fd, call->data, call->length, call->head.value, until));
	} else {
		done.result = failing(syscall(SYS_mq_timedreceive, fd, text, most, &done.value, until));
		done.length = done.result > 0 ? (size_t)done.result : 0;
	}
	if (!waits && done.result == -ETIMEDOUT) {
		done.would_wait = !(call->head.flags & FLAG_NONBLOCK);
		done.result = -EAGAIN;
	}
	return done;
}

/* -- being notified ----------------------------------------------------------------------------- */

/* In a child: reports the result of mq_notify(), then the notification. The registration ends with
 * the child. */
static void be_notified(int fd)
{
	struct sigevent event = { .sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGUSR2 };
	struct frame said = { .type = FRAME_ANSWER };
	sigset_t waited;
	siginfo_t about;

	sigemptyset(&waited);
	sigaddset(&waited, SIGUSR2);
	(void)sigprocmask(SIG_BLOCK, &waited, NULL);
	said.result = failing(syscall(SYS_mq_notify, fd, &event));
	(void)send_packet(TO_PROXY, &said, NULL, 0, -1);
	if (said.result < 0)
		_exit(0);
	while (sigwaitinfo(&waited, &about) != SIGUSR2 || about.si_code != SI_MESGQ)
		;
	said.result = 1;
	(void)send_packet(TO_PROXY, &said, NULL, 0, -1);
}

/* Returns whether the notification has arrived; -EAGAIN: still pending. */
static int64_t receive_notified(struct opened *opened)
{
	struct frame said;
	ssize_t got;

	if (opened->line < 0)
		return opened->noted;
	got = recv(opened->line, &said, sizeof(said), MSG_DONTWAIT);
	if (got < 0 && errno == EAGAIN)
		return -EAGAIN;
	opened->noted = got == sizeof(said) && said.result == 1;
	end_notes(opened);
	return opened->noted;
}

/* Waits for the child's first report, which comes immediately. */
static int64_t begin_notes(int fd, struct opened *opened)
{
	struct frame said = { 0 };

	/* The end's process has already registered through another descriptor of the queue. */
	if (receive_notified(opened) == -EAGAIN)
		return -EBUSY;
	opened->notified = begin_child(be_notified, fd, &opened->line);
	if (opened->notified < 0)
		return -ENOMEM;
	if (recv(opened->line, &said, sizeof(said), 0) != sizeof(said))
		said.result = -ENOMEM;
	if (said.result < 0)
		end_notes(opened);
	opened->noted = false;
	return said.result;
}

static void set_notes(struct call *call)
{
	struct opened *opened = call->end->more;
	struct frame said;

	call->changes = true;
	if (call->head.value) {
		answer(call, begin_notes(call->end->fd, opened), NULL, 0);
		return;
	}
	if (receive_notified(opened) == -EAGAIN) {
		/* mq_notify() would fail with EBUSY until the child is gone. */
		(void)kill(opened->notified, SIGKILL);
		(void)!recv(opened->line, &said, sizeof(said), MSG_PEEK);
	}
	answer(call, 0, NULL, 0);
}

static void await_note(struct call *call)
{
	struct opened *opened = call->end->more;
	const int64_t result = receive_notified(opened);

	if (result == -EAGAIN)
		wait_for(call, opened->line, POLLIN);
	else
		answer(call, result, NULL, 0);
}

/* -- replicas ---------------------------------------------------------------------------------- */

static bool save_ends(const struct queue *queue, uint32_t notified, uint32_t *count)
{
	for (const struct end *end = next_end(NULL, KIND_QUEUE); end; end = next_end(end, KIND_QUEUE)) {
		const struct opened *opened = end->more;
		struct held held = { .number = end->number, .owner = end->owner, .access = opened->access };

		if (opened->queue != queue)
			continue;
		if (opened->noted || (opened->line >= 0 && (uint32_t)opened->notified != notified))
			held.noted = NOTIFIED;
		else if (opened->line >= 0)
			held.noted = TO_NOTIFY;
		if (!save(&held, sizeof(held)))
			return false;
		++*count;
	}
	return true;
}

static enum saying describe(uint64_t object)
{
	static unsigned char room[MOST_KEPT];
	struct ssi_mq_look look = { .room = (uintptr_t)room, .size = sizeof(room) };
	const struct queue *queue = find_queue(object, 0);
	struct mq_attr attributes = { 0 };
	struct about about = { 0 };
	struct stat file;
	size_t place, before;
	int got;

	if (!queue || fstat(queue->fd, &file) || syscall(SYS_mq_getsetattr, queue->fd, NULL, &attributes))
		return IS_GONE;
	about.mode = file.st_mode & ALLPERMS;
	about.uid = file.st_uid;
	about.gid = file.st_gid;
	about.most = (uint32_t)attributes.mq_maxmsg;
	about.size = (uint32_t)attributes.mq_msgsize;
	save_name(is_removed(queue) ? "" : queue->name);
	place = saved_length;
	(void)save(&about, sizeof(about));
	got = ioctl(queue->fd, SSI_MQ_LOOK, &look);
	before = look.waiting * sizeof(uint32_t);
	about.messages = look.messages;
	if (got < 0 || !save(room + before, (size_t)got - before) || !save_ends(queue, look.notified, &about.ends))
		return IS_TOO_LARGE;
	memcpy(saved + place, &about, sizeof(about));
	return IS_SAID;
}

/* Answers ssid with the replica of a queue, found by inode or by id. */
static void look_at(struct call *call)
{
	const uint64_t wanted = (uint64_t)call->head.offset;
	const struct queue *queue = call->head.value ? find_queue(0, wanted) : find_queue(wanted, 0);

	if (queue)
		call->object = queue->id;
	call->changes = true;
	answer(call, queue ? 0 : -ENOENT, NULL, 0);
}

/* -- recreating queues ------------------------------------------------------------------------- */

static bool make_messages(int fd, uint32_t count, struct reader *from)
{
	const struct timespec at_once = { 0 }; /* a full queue must not block the I/O proxy */
	struct ssi_mq_message one;

	for (uint32_t i = 0; i < count; i++) {
		const void *data = take_saved(from, &one, sizeof(one)) ? take_saved(from, NULL, one.length) : NULL;

		if (!data || syscall(SYS_mq_timedsend, fd, data, one.length, one.priority, &at_once))
			return false;
	}
	return true;
}

static bool make_ends(struct queue *queue, const char *name, uint32_t count, struct reader *from)
{
	struct held held;

	for (uint32_t i = 0; i < count; i++) {
		struct end *end;
		int fd;

		if (!take_saved(from, &held, sizeof(held)))
			return false;
		if (!is_peer(held.owner))
			continue;
		fd = (int)open_queue_name(name, held.access);
		if (fd < 0)
			return false;
		end = add_opened(queue, fd, held.owner, held.number, held.access);
		if (held.noted == TO_NOTIFY)
			(void)begin_notes(fd, end->more);
		else
			((struct opened *)end->more)->noted = held.noted == NOTIFIED;
	}
	return true;
}

static void drop_queue(struct queue *queue)
{
	for (struct end *end = next_end(NULL, KIND_QUEUE); end; end = next_end(end, KIND_QUEUE))
		if (((struct opened *)end->more)->queue == queue)
			close_end(end);
	(void)tidy(queue);
}

static int64_t make_queue(uint64_t id, const char *name, const struct about *about, struct reader *from)
{
	struct mq_attr attributes = { .mq_maxmsg = about->most, .mq_msgsize = about->size };
	int fd = (int)open_queue_name(name, O_RDONLY);
	struct queue *queue = NULL;

	if (fd >= 0) {
		close(fd);
		return -EEXIST;
	}
	if (!begin_filling(KIND_QUEUE, id, name))
		return -errno;
	fd = (int)syscall(SYS_mq_open, name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600, &attributes);
	if (fd < 0) {
		const int error = errno;

		end_filling(); /* the name may be another queue's by now */
		return -error;
	}
	if (!fchown(fd, about->uid, about->gid) && !fchmod(fd, about->mode) && make_messages(fd, about->messages, from))
		queue = add_queue(fd, id, name);
	close(fd);
	if (queue && make_ends(queue, name, about->ends, from))
		return 0;
	(void)syscall(SYS_mq_unlink, name);
	if (queue)
		drop_queue(queue);
	return -EIO;
}

static void discard(uint64_t object, const char *name)
{
	(void)object;
	(void)syscall(SYS_mq_unlink, name);
}

static struct outcome restore(const struct call *call, const struct frame_kept *head, struct reader *from)
{
	const bool is_named = (call->head.value & RESTORE_NAMED) && head->name;
	char name[NAME_MAX + 2] = "";
	struct outcome made = { 0 };
	struct about about;

	if (head->name > NAME_MAX || !take_saved(from, name, head->name) || !take_saved(from, &about, sizeof(about)))
		return (struct outcome){ .result = -EINVAL };
	if (find_queue(head->object, 0)) {
		from->at = from->end;
		return made;
	}
	if (!is_named)
		(void)snprintf(name, sizeof(name), "ssi-%016llx", (unsigned long long)head->object);
	if (call->head.value & RESTORE_ANEW)
		(void)syscall(SYS_mq_unlink, name);
	made.result = make_queue(head->object, name, &about, from);
	if (!made.result && !is_named) {
		(void)syscall(SYS_mq_unlink, name);
		made.result = tidy(find_queue(head->object, 0)) ? -ENOENT : 0;
	}
	return made;
}

/* -- calls -------------------------------------------------------------------------------------- */

static void do_to_end(struct call *call)
{
	struct mq_attr attributes = { 0 };
	int64_t result;

	call->object = ((const struct opened *)call->end->more)->queue->id;
	switch (call->head.operation) {
	case OPERATION_SEND:
	case OPERATION_RECEIVE:
		call->changes = true;
		do_or_wait(call, transfer, call->end->fd);
		break;
	case OPERATION_GETATTR:
		result = failing(syscall(SYS_mq_getsetattr, call->end->fd, NULL, &attributes));
		answer(call, result, &attributes, result < 0 ? 0 : sizeof(attributes));
		break;
	case OPERATION_NOTIFY:
		set_notes(call);
		break;
	case OPERATION_AWAIT:
		await_note(call);
		break;
	case OPERATION_LOOK:
		call->changes = true;
		answer(call, 0, NULL, 0);
		break;
	default:
		attempt_on(call, call->end->fd);
	}
}

static void attempt(struct call *call)
{
	if (call->end && call->head.operation == OPERATION_CLOSE)
		close_opened(call);
	else if (call->end)
		do_to_end(call);
	else if (call->head.operation == OPERATION_OPEN)
		open_queue(call);
	else if (call->head.operation == OPERATION_UNLINK)
		unlink_queue(call);
	else if (call->by_daemon && call->head.operation == OPERATION_LOOK)
		look_at(call);
	else
		answer(call, call->head.operation == OPERATION_CLOSE ? 0 : -EIO, NULL, 0);
}

const struct kind queue_kind = {
	.attempt = attempt,
	.forget = forget,
	.tidy = tidy_all,
	.describe = describe,
	.restore = restore,
	.discard = discard,
};

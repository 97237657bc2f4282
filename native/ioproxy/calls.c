/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Serves the calls that other nodes make on this node's objects.
 *
 * The I/O proxy performs each call once, and remembers the answer until the caller confirms receipt, because the
 * calling I/O proxy repeats its calls after a restart and after a broken connection.
 */
#include "calls.h"

#include <signal.h>
#include <sys/random.h>
#include <time.h>

#define LAST_END "/run/ssi/porter.ends"

enum { AGAIN_MS = 20 };

const struct kind *const kinds[KINDS] = {
	[KIND_FILE] = &file_kind, [KIND_FIFO] = &fifo_kind,   [KIND_DEVICE] = &device_kind, [KIND_QUEUE] = &queue_kind,
	[KIND_IPC] = &ipc_kind,	  [KIND_RELAY] = &relay_kind, [KIND_SOCKET] = &socket_kind,
};

struct call *calls;
struct end *ends;
int given_fd = -1;

static uint64_t *last_end; /* shared with I/O helpers, and kept for the next I/O proxy */

/* Takes over from an earlier I/O proxy: ends and replicas get higher numbers than they had there. */
void begin_calls(void)
{
	struct timespec now = { 0 };

	(void)clock_gettime(CLOCK_BOOTTIME, &now);
	begin_versions((uint64_t)(now.tv_sec * 10 + now.tv_nsec / 100000000) << 32);
	last_end = map_file(LAST_END, sizeof(*last_end));
	discard_unfilled();
}

uint64_t make_number(int bits)
{
	uint64_t number;

	if (getrandom(&number, sizeof(number), 0) != sizeof(number))
		abort();
	return number >> (64 - bits) | 1;
}

/* -- ends --------------------------------------------------------------------------------------- */

/* Skips the descriptors of ghosts, which ssid tracks itself. */
void report_end(enum frame_type type, const struct end *end, int fd)
{
	const struct frame head = {
		.length = (uint32_t)end->told,
		.type = (uint8_t)type,
		.kind = end->kind,
		.owner = end->owner,
		.end = end->number,
	};

	if ((end->owner || end->told) && !is_helper)
		notify_daemon_with(&head, end->more, fd);
}

void report_ends(void)
{
	for (const struct end *end = ends; end; end = end->next)
		report_end(FRAME_HELD, end, -1);
	for (const struct call *call = calls; call; call = call->next)
		if (call->state == CALL_REMOVES)
			report_removal(call);
}

struct end *find_end(uint8_t kind, uint32_t owner, uint64_t number)
{
	struct end *end = ends;

	while (end && !is_helper && (end->number != number || end->owner != owner || end->kind != kind))
		end = end->next;
	return end;
}

struct end *next_end(const struct end *before, uint8_t kind)
{
	struct end *end = before ? before->next : ends;

	while (end && end->kind != kind)
		end = end->next;
	return end;
}

struct end *add_end(struct end like)
{
	struct end *end = copy_of(&like, sizeof(like));

	end->next = ends;
	end->number = like.number ? like.number : __atomic_add_fetch(last_end, 1, __ATOMIC_RELAXED);
	ends = end;
	report_end(FRAME_HELD, end, -1);
	return end;
}

void close_end(struct end *end)
{
	if (end->is_closed)
		return;
	end->is_closed = true;
	take_out(ends, end);
	for (struct call *call = calls; call; call = call->next) {
		if (call->state != CALL_WAITS || call->end != end)
			continue;
		call->end = NULL;
		answer(call, end->helper ? -EIO : -EBADF, NULL, 0);
	}
	report_end(FRAME_GONE, end, -1);
	if (end->helper)
		(void)kill(end->helper, SIGKILL);
	end->fd = close_one(end->fd);
	if (kinds[end->kind]->forget)
		kinds[end->kind]->forget(end);
	/* An answer of this node may have stirred the end, and run_calls() would close the end again. */
	end->pending = false;
	retire(end->more);
	retire(end);
}

void close_ends(uint8_t kind, uint64_t first, uint64_t last)
{
	for (struct end *end = ends; end; end = end->next)
		if (end->kind == kind && end->number >= first && end->number <= last)
			close_end(end);
}

/* -- answers ------------------------------------------------------------------------------------ */

struct call *find_call(const struct frame *head)
{
	struct call *call = calls;

	while (call && (call->head.id != head->id || call->head.owner != head->owner || call->head.kind != head->kind))
		call = call->next;
	return call;
}

struct call *add_call(struct call like)
{
	struct call **place = &calls;

	while (*place)
		place = &(*place)->next;
	*place = copy_of(&like, sizeof(like));
	return *place;
}

static void forget(struct call *call)
{
	take_out(calls, call);
	end_worker(call);
	if (call->head.kind < KINDS && kinds[call->head.kind] && kinds[call->head.kind]->release)
		kinds[call->head.kind]->release(call);
	call->state = CALL_GONE;
	retire(call->own);
	retire(call);
}

static void send_answer(const struct call *call, const void *data, size_t kept)
{
	static unsigned char room[FRAME_MOST_DATA];
	const struct frame head = {
		.length = (uint32_t)(call->length + kept),
		.type = FRAME_ANSWER,
		.kind = call->head.kind,
		.operation = call->head.operation,
		.owner = call->head.owner,
		.value = call->value,
		.id = call->head.id,
		.end = call->head.end,
		.result = call->result,
		.kept = (uint32_t)kept,
	};

	if (kept) {
		if (call->length)
			memcpy(room, data, call->length);
		memcpy(room + call->length, saved, kept);
		data = room;
	}
	if (call->by_daemon)
		notify_daemon(&head, data);
	else
		answer_peer(call->head.owner, &head, data);
}

/*
 * A failed open leaves no state, and ssid may safely repeat its calls about ghosts. Only the I/O helpers for SEM_UNDO
 * outlive their I/O proxy, and so get a call twice.
 */
bool is_remembered(const struct call *call)
{
	if ((is_helper && call->head.kind != KIND_IPC) || is_repeatable(call->head.operation) ||
	    call->head.flags & FLAG_FORGOTTEN)
		return false;
	return call->head.operation != OPERATION_OPEN || (call->result >= 0 && !kinds[call->head.kind]->has_no_owners);
}

void keep_data(struct call *call, const void *data)
{
	call->own = copy_of(data, call->length);
	call->data = call->own;
}

void deliver_answer(struct call *call, const void *data, size_t kept)
{
	if (kept && !call->by_daemon)
		note_copied(call->head.kind, call->object);
	call->state = CALL_ANSWERED;
	send_answer(call, data, kept);
	/* If this node is the caller, its DONE has already arrived. */
	if (call->state == CALL_GONE)
		return;
	if (!is_remembered(call))
		forget(call);
	else if (call->length && !call->own)
		keep_data(call, data);
}

void answer(struct call *call, int64_t result, const void *data, size_t length)
{
	end_worker(call);
	call->result = result;
	retire(call->own);
	call->own = NULL;
	call->end = NULL;
	call->length = length;
	if (call->object) {
		call->state = call->removes && result >= 0 ? CALL_REMOVES : CALL_DONE;
		keep_data(call, data);
		if (call->state == CALL_REMOVES)
			report_removal(call);
	} else {
		deliver_answer(call, data, 0);
	}
}

void answer_part(const struct call *call)
{
	const struct frame head = {
		.type = FRAME_PART,
		.kind = call->head.kind,
		.owner = call->head.owner,
		.id = call->head.id,
		.result = (int64_t)call->written,
	};

	if (!call->by_daemon)
		answer_peer(call->head.owner, &head, NULL);
}

/* A caller that uses an end has received the answer to OPEN, so the I/O proxy forgets that answer. */
static void note_used(struct end *end)
{
	struct call *call = calls;

	if (end->is_used)
		return;
	end->is_used = true;
	while (call && (call->head.operation != OPERATION_OPEN || call->head.kind != end->kind ||
			call->state != CALL_ANSWERED || (uint64_t)call->result != end->number))
		call = call->next;
	if (call)
		forget(call);
}

/* -- calls -------------------------------------------------------------------------------------- */

void wait_for(struct call *call, int fd, short events)
{
	call->fd = fd;
	call->events = events;
}

static void attempt(struct call *call)
{
	const struct kind *kind = kinds[call->head.kind];
	const uint8_t operation = call->head.operation;

	call->fd = -1;
	if (operation == OPERATION_KEEP) {
		keep_object(call->head.owner, call->head.kind, call->data, call->length);
		answer(call, 0, NULL, 0);
		return;
	}
	if (operation == OPERATION_RESTORE && kind->restore) {
		restore_object(call);
		return;
	}
	call->end = find_end(call->head.kind, kind->has_no_owners ? 0 : call->head.owner, call->head.end);
	if (call->end)
		note_used(call->end);
	if (call->end && call->end->helper)
		pass_on(call);
	else if (call->end || kind->has_no_owners ||
		 (!call->head.end && (operation == OPERATION_OPEN || kind->describe)))
		kind->attempt(call);
	else /* an earlier I/O proxy had the end */
		answer(call, operation == OPERATION_CLOSE ? 0 : -EIO, NULL, 0);
}

static void begin_call(const struct frame *head, const void *data, bool by_daemon, int fd)
{
	struct call *call = add_call((struct call){
		.head = *head,
		.by_daemon = by_daemon,
		.data = data,
		.length = head->length,
		.fd = -1,
	});

	given_fd = fd;
	if (head->kind >= KINDS || !kinds[head->kind])
		answer(call, -EOPNOTSUPP, NULL, 0);
	else
		attempt(call);
	given_fd = -1;
	if (call->state == CALL_WAITS)
		keep_data(call, data);
}

void attempt_all(uint8_t kind, uint64_t first, uint64_t last)
{
	for (struct call *call = calls; call; call = call->next)
		if (call->state == CALL_WAITS && !call->end && call->head.kind == kind && call->head.end >= first &&
		    call->head.end <= last)
			attempt(call);
}

static void cancel_call(struct call *call)
{
	/* A worker or I/O helper may have finished already: then its result is the answer. */
	call->cancelled = true;
	if (call->end && call->end->helper) {
		struct frame cancel = call->head;

		cancel.type = FRAME_CANCEL;
		cancel.length = 0;
		(void)send_packet(call->end->fd, &cancel, NULL, 0, -1);
	} else if (!call->worker) {
		answer(call, call->written ? (int64_t)call->written : -EINTR, NULL, 0);
	}
}

bool serve_frame(const struct frame *head, const void *data, bool by_daemon, int fd)
{
	struct call *call = find_call(head);

	switch (head->type) {
	case FRAME_CALL:
		if (!call)
			begin_call(head, data, by_daemon, fd);
		else if (call->state == CALL_ANSWERED && call->object)
			call->state = CALL_DONE;
		else if (call->state == CALL_ANSWERED)
			send_answer(call, call->data, 0);
		else
			report_worker(call);
		return true;
	case FRAME_CANCEL:
		if (call && call->state == CALL_WAITS)
			cancel_call(call);
		return true;
	case FRAME_DONE:
		if (call && call->state == CALL_ANSWERED)
			forget(call);
		return true;
	default:
		return false;
	}
}

void drop_owner(uint32_t owner)
{
	for (struct call *call = calls; call; call = call->next)
		if (call->head.owner == owner)
			forget(call);
	for (struct end *end = ends; end; end = end->next)
		if (end->owner == owner)
			close_end(end);
	for (size_t i = 0; i < KINDS; i++)
		if (kinds[i] && kinds[i]->tidy)
			kinds[i]->tidy();
}

/* -- waiting ------------------------------------------------------------------------------------ */

static void resume(void *what, short events)
{
	struct call *call = what;

	(void)events;
	if (call->state != CALL_WAITS)
		return;
	if (call->worker)
		on_worker(call);
	else
		attempt(call);
}

static void on_end(void *what, short events)
{
	struct end *end = what;

	(void)events;
	end->pending = true;
}

void await_end(struct end *end, int fd, short events)
{
	if (fd >= 0)
		await(fd, events, on_end, end);
}

void run_calls(void)
{
	for (struct end *end = ends; end; end = end->next)
		while (end->pending) {
			end->pending = false;
			kinds[end->kind]->run(end);
		}
	send_done();
}

void await_calls(void)
{
	for (struct end *end = ends; end; end = end->next)
		if (end->helper)
			await(end->fd, POLLIN, on_helper, end);
		else if (kinds[end->kind]->await)
			kinds[end->kind]->await(end);
	for (struct call *call = calls; call; call = call->next) {
		const pid_t other = call->worker ? call->worker : call->end ? call->end->helper : 0;

		if (call->state != CALL_WAITS)
			continue;
		/* The signal has no effect before the child has entered its system call. */
		if (call->cancelled && other) {
			(void)kill(other, SIGUSR1);
			await_time(AGAIN_MS);
		}
		if (call->fd >= 0)
			await(call->fd, call->events, resume, call);
	}
}

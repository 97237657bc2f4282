/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Tracks the requests of this node's processes and ssid that are pending on other nodes, and the routes that map
 * handles to objects.
 */
#include "requests.h"

enum { BUCKETS = 1024, MOST_ERRNO = 4095 };

struct request *requests;

bool knows_ipc;

static struct route *routes[BUCKETS];

uint8_t kind_of(uint64_t handle)
{
	return (uint8_t)(handle >> KIND_SHIFT);
}

/* All descriptors of one ghost share a route; each has its own number within it. */
static uint64_t sub_of(uint64_t handle)
{
	return kind_of(handle) == KIND_FILE ? handle & FRAME_GHOST : 0;
}

/* -- requests ------------------------------------------------------------------------------------- */

struct request *new_request(size_t length)
{
	struct request *request = grow(NULL, sizeof(*request) + length);

	*request = (struct request){ .length = length };
	return request;
}

void begin_request(struct request *request, enum request_state state)
{
	request->state = state;
	request->next = requests;
	requests = request;
}

void end_request(struct request *request)
{
	take_out(requests, request);
	retire(request);
}

static void send_outcome(const struct request *request, int64_t result, const void *data, size_t length)
{
	struct frame head = request->head;

	head.type = FRAME_ANSWER;
	head.flags = FLAG_THERE;
	head.length = (uint32_t)length;
	head.result = result;
	notify_daemon(&head, data);
}

void finish_request(struct request *request, int64_t result, const void *data, size_t length)
{
	if (request->state == REQUEST_SYSCALL)
		answer_syscall(request, result, data, length);
	else if (request->state == REQUEST_RELAY)
		answer_relay(request, result, data, length);
	else if (request->state == REQUEST_OURS)
		send_outcome(request, result, data, length);
	else
		answer_kernel(request, result, data, length);
	end_request(request);
}

static void ask_cancel(const struct request *request)
{
	struct frame head = request->head;

	head.type = FRAME_CANCEL;
	head.length = 0;
	ask(head.owner, &head, NULL);
}

void send_request(struct request *request)
{
	if (!request->head.owner)
		return;
	ask(request->head.owner, &request->head, request->packet + request->at);
	if (request->cancelled && request->state != REQUEST_OURS)
		ask_cancel(request);
}

void cancel_request(struct request *request)
{
	if (request->cancelled)
		return;
	request->cancelled = true;
	if (request->head.owner)
		ask_cancel(request);
	else
		finish_request(request, request->before ? (int64_t)request->before : -EINTR, NULL, 0);
}

/* -- where handles lead --------------------------------------------------------------------------- */

static struct route **find_slot(uint64_t handle)
{
	struct route **place;

	handle -= sub_of(handle);
	place = routes + (handle ^ handle >> FRAME_SUB_BITS) % BUCKETS;

	while (*place && (*place)->handle != handle)
		place = &(*place)->next;
	return place;
}

/* A System V IPC object is on the owner node of its range, unless it has a route of its own. */
const struct route *find_route(uint64_t handle)
{
	const struct route *route = *find_slot(handle);

	return route || kind_of(handle) != KIND_IPC ? route : *find_slot(FRAME_IPC_RANGE(handle));
}

uint64_t end_of(const struct route *route, uint64_t handle)
{
	return kind_of(handle) == KIND_IPC ? handle & ~(UINT64_MAX << KIND_SHIFT) : route->end | sub_of(handle);
}

/* Redirects a request; a write skips the bytes that the previous owner node has written. */
static void move_request(struct request *request, uint32_t owner, uint64_t end)
{
	request->head.owner = owner;
	request->head.end = end;
	if (request->head.operation == OPERATION_WRITE) {
		request->before += request->written;
		request->at += request->written;
		request->head.length -= (uint32_t)request->written;
		request->written = 0;
	}
}

/* Sends pending requests to the new owner of their object, or fails them if the object is lost. */
static void follow_routes(void)
{
	for (struct request *request = requests; request; request = request->next) {
		const struct route *route = find_route(request->handle);
		const uint64_t end = route ? end_of(route, request->handle) : 0;

		if (request->state == REQUEST_DECIDED || request->state == REQUEST_OURS)
			continue;
		if (!route && !request->head.owner && (request->head.kind != KIND_IPC || knows_ipc)) {
			finish_request(request, request->head.kind == KIND_IPC ? -EIDRM : -EIO, NULL, 0);
		} else if (route && route->owner && (request->head.owner != route->owner || request->head.end != end)) {
			move_request(request, route->owner, end);
			send_request(request);
		}
	}
}

void forget_told(void)
{
	for (size_t i = 0; i < BUCKETS; i++)
		for (struct route *route = routes[i]; route; route = route->next)
			route->is_told = false;
}

static void forget_untold(uint8_t kind)
{
	for (size_t i = 0; i < BUCKETS; i++)
		for (struct route *route = routes[i]; route; route = route->next)
			if (kind_of(route->handle) == kind && !route->is_told) {
				take_out(routes[i], route);
				retire(route);
			}
	knows_ipc |= kind == KIND_IPC;
}

void set_route(const struct frame *head)
{
	struct route **place = find_slot(head->id), *route = *place;

	if (head->flags & ROUTE_ALL) {
		forget_untold(kind_of(head->id));
	} else if (!head->owner && route) {
		*place = route->next;
		free(route);
	} else if (head->owner) {
		const struct route new = {
			.next = route ? route->next : NULL,
			.handle = head->id,
			.end = head->end,
			.owner = is_peer(head->owner) ? head->owner : 0,
			.flags = head->flags,
			.is_told = true,
		};

		retire(route);
		*place = copy_of(&new, sizeof(new));
	}
	follow_routes();
}

void renew_requests(uint32_t owner)
{
	for (struct request *request = requests; request; request = request->next)
		if (request->state != REQUEST_DECIDED && request->head.owner == owner)
			send_request(request);
}

void lose_requests(uint32_t owner)
{
	for (size_t i = 0; i < BUCKETS; i++)
		for (struct route *route = routes[i]; route; route = route->next)
			if (route->owner == owner)
				route->owner = 0;
	for (struct request *request = requests; request; request = request->next) {
		const struct route *route = find_route(request->handle);

		if (request->state == REQUEST_DECIDED || request->head.owner != owner)
			continue;
		if (!route || !(route->flags & ROUTE_MOVES)) {
			finish_request(request, -EIO, NULL, 0);
			continue;
		}
		move_request(request, 0, 0);
		if (request->cancelled)
			finish_request(request, request->before ? (int64_t)request->before : -EINTR, NULL, 0);
	}
}

/* -- answers --------------------------------------------------------------------------------------- */

/* Returns the request that went to `owner` under this number. */
static struct request *find_request(uint32_t owner, const struct frame *head)
{
	struct request *request = requests;

	while (request && (request->state == REQUEST_DECIDED || request->head.id != head->id ||
			   request->head.kind != head->kind || request->head.owner != owner))
		request = request->next;
	return request;
}

void ask_for_daemon(const struct frame *head, const void *data)
{
	struct frame theirs = *head;
	struct request *request;

	theirs.flags &= (uint8_t)~FLAG_THERE;
	if (head->type != FRAME_CALL) {
		ask(head->owner, &theirs, data);
		return;
	}
	/* An earlier ssid has sent the same request. */
	if (find_request(head->owner, head))
		return;
	request = new_request(head->length);
	memcpy(request->packet, data, head->length);
	request->head = theirs;
	begin_request(request, REQUEST_OURS);
	if (is_peer(head->owner))
		send_request(request);
	else
		finish_request(request, -EIO, NULL, 0);
}

static bool is_done_with(const struct frame *head)
{
	return !(head->flags & (FLAG_KEPT | FLAG_FORGOTTEN)) && !is_repeatable(head->operation);
}

static void pass_answer(struct request *request, const struct frame *head, const void *data)
{
	const size_t length = head->length - head->kept;

	if (request->state == REQUEST_ASKED && is_for_daemon(request, head->result))
		return;
	request->head.value = head->value;
	if (head->result < -MOST_ERRNO || head->result > INT64_MAX - (int64_t)request->before)
		finish_request(request, -EIO, NULL, 0);
	else if (head->result >= 0)
		finish_request(request, head->result + (int64_t)request->before, data, length);
	else
		finish_request(request, request->before ? (int64_t)request->before : head->result, NULL, 0);
	if (head->kept)
		keep_object(request->head.owner, head->kind, (const unsigned char *)data + length, head->kept);
}

void take_answer(uint32_t owner, const struct frame *head, const void *data)
{
	struct request *request = find_request(owner, head);
	struct frame done = *head;

	if (!request || head->kept > head->length)
		return;
	if (head->type == FRAME_PART) {
		if ((uint64_t)head->result <= request->head.length)
			request->written = (size_t)head->result;
		return;
	}
	pass_answer(request, head, data);
	/* Comes last: until the caller has the answer, the next I/O proxy would repeat the call. */
	if (is_done_with(&request->head)) {
		done.type = FRAME_DONE;
		done.length = 0;
		ask_later(owner, &done);
	}
}

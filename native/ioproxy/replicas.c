/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Creates and stores the replicas of objects that outlive their nodes. The owner node attaches replicas to its answers
 * to the nodes that use the object. If the owner node is lost, a new owner recreates the object from the latest
 * replica.
 */
#include "calls.h"

#include <limits.h>

#define DIRECTORY "/run/ssi/objects" /* ssi.node.ioproxy.replicas reads there */
#define VERSION "/run/ssi/porter.version"
#define FILLING "/run/ssi/porter.filling"

enum {
	HEAR_MS = 5,
	SETTLE_MS = 1000,
};

/* The answer to a finished call, which the caller may not have received. */
struct kept_answer {
	uint32_t owner, length;
	uint64_t id, end;
	int64_t result;
	uint32_t value, operation;
};

/* The object that RESTORE is filling. Such an object outlives a killed I/O proxy, and looks complete. */
struct filling {
	uint64_t object;
	uint8_t kind;
	char name[NAME_MAX + 1];
};

unsigned char saved[MOST_KEPT];
size_t saved_length;

static struct frame_kept saved_head;
static uint64_t last_version;

/* The next I/O proxy must know of a jump, or the other nodes would take its replicas for old ones. */
static void see_version(uint64_t version)
{
	const struct iovec part = { .iov_base = &last_version, .iov_len = sizeof(last_version) };

	if (version <= last_version)
		return;
	last_version = version;
	if (!write_file(VERSION ".partial", &part, 1) || rename(VERSION ".partial", VERSION))
		perror("porter: " VERSION);
}

void begin_versions(uint64_t least)
{
	uint64_t version = 0;

	/* No I/O proxy makes 2^32 replicas. */
	if (read_file(VERSION, &version, sizeof(version)) == (ssize_t)sizeof(version))
		version += 1ULL << 32;
	see_version(version > least ? version : least);
}

/* -- bytes ---------------------------------------------------------------------------------------- */

bool save(const void *data, size_t length)
{
	if (length > sizeof(saved) - saved_length)
		return false;
	if (length)
		memcpy(saved + saved_length, data, length);
	saved_length += length;
	return true;
}

void save_name(const char *name)
{
	saved_head.name = (uint32_t)strlen(name);
	(void)save(name, saved_head.name);
}

const void *take_saved(struct reader *from, void *to, size_t length)
{
	const unsigned char *place = from->at;

	if (length > (size_t)(from->end - from->at))
		return NULL;
	from->at += length;
	if (to)
		memcpy(to, place, length);
	return place;
}

/* -- replicas of this node's objects ----------------------------------------------------------- */

static bool is_about(const struct call *call, uint8_t kind, uint64_t object)
{
	return call->object == object && call->head.kind == kind;
}

static bool save_answers(uint8_t kind, uint64_t object)
{
	for (const struct call *call = calls; call; call = call->next) {
		const struct kept_answer answer = {
			.owner = call->head.owner,
			.length = (uint32_t)call->length,
			.id = call->head.id,
			.end = call->head.end,
			.result = call->result,
			.value = call->value,
			.operation = call->head.operation,
		};

		if (is_about(call, kind, object) && call->changes && call->result >= 0 && is_remembered(call) &&
		    (call->state == CALL_DONE || call->state == CALL_ANSWERED) &&
		    !(save(&answer, sizeof(answer)) && save(call->data, call->length)))
			return false;
	}
	return true;
}

static void restore_answers(uint8_t kind, uint64_t object, struct reader *from)
{
	struct kept_answer answer;
	const void *data;

	while (take_saved(from, &answer, sizeof(answer)) && answer.length <= MOST_KEPT &&
	       (data = take_saved(from, NULL, answer.length)))
		keep_data(add_call((struct call){
			.state = CALL_ANSWERED, .object = object, .changes = true, .fd = -1,
			.head = {
				.type = FRAME_CALL, .kind = kind, .operation = (uint8_t)answer.operation,
				.owner = answer.owner, .id = answer.id, .end = answer.end,
			},
			.result = answer.result, .value = answer.value, .length = answer.length,
		}), data);
}

/* Writes the object's replica to `saved`; returns the length, 0 if the object is gone. */
static size_t describe(uint8_t kind, uint64_t object)
{
	enum saying said;

	saved_head = (struct frame_kept){ .version = ++last_version, .object = object };
	saved_length = sizeof(saved_head);
	said = kinds[kind]->describe(object);
	if (said == IS_GONE)
		return 0;
	saved_head.is_whole = said == IS_SAID && save_answers(kind, object);
	/* The replica of an oversized object keeps only the header and the name. */
	if (!saved_head.is_whole)
		saved_length = sizeof(saved_head) + saved_head.name;
	memcpy(saved, &saved_head, sizeof(saved_head));
	return saved_length;
}

bool begin_filling(uint8_t kind, uint64_t object, const char *name)
{
	struct filling filling = { .object = object, .kind = kind };
	const struct iovec part = { .iov_base = &filling, .iov_len = sizeof(filling) };

	memcpy(filling.name, name, strnlen(name, NAME_MAX));
	return write_file(FILLING, &part, 1);
}

void end_filling(void)
{
	(void)unlink(FILLING);
}

void discard_unfilled(void)
{
	struct filling filling;

	if (read_file(FILLING, &filling, sizeof(filling)) == (ssize_t)sizeof(filling))
		kinds[filling.kind]->discard(filling.object, filling.name);
	end_filling();
}

void restore_object(struct call *call)
{
	struct reader from = { .at = call->data, .end = call->data + call->length };
	struct outcome made = { .result = -EINVAL };
	struct frame_kept head;

	if (take_saved(&from, &head, sizeof(head)) && head.is_whole) {
		see_version(head.version);
		made = kinds[call->head.kind]->restore(call, &head, &from);
	}
	if (made.result < 0) {
		discard_unfilled();
	} else {
		end_filling();
		restore_answers(call->head.kind, head.object, &from);
		note_copied(call->head.kind, head.object);
		/* The answer carries a replica. */
		call->object = head.object;
		call->changes = true;
	}
	answer(call, made.result, made.data, made.length);
}

/* -- calls of such objects ------------------------------------------------------------------------ */

void report_removal(const struct call *call)
{
	const struct frame head = {
		.type = FRAME_REMOVED,
		.kind = call->head.kind,
		.owner = call->head.owner,
		.end = call->object,
		.value = call->value,
		.size = call->remover,
	};

	notify_daemon(&head, NULL);
}

void end_removal(const struct frame *head)
{
	for (struct call *call = calls; call; call = call->next)
		if (call->state == CALL_REMOVES && is_about(call, head->kind, head->end))
			call->state = CALL_DONE;
}

/* Whether a call's worker sleeps in the kernel: a woken worker has a result to report. */
static bool is_asleep(const struct call *call)
{
	const char *stat = read_stat(call->worker ? call->worker : call->sleeper);

	return stat && *stat == 'S';
}

/*
 * The last call may have unblocked the workers of other calls. The object already lacks the messages or counts that
 * these workers took, so the replica must wait for their results. Returns whether a worker has reported.
 */
static bool settle(uint8_t kind, uint64_t object)
{
	bool has_news = false;

	for (struct call *call = calls; call; call = call->next)
		for (int waited = 0; waited < SETTLE_MS && is_about(call, kind, object) && call->state == CALL_WAITS &&
				     (call->worker || (call->end && call->end->helper)) && !is_asleep(call);
		     waited += HEAR_MS) {
			struct pollfd poller = { .fd = call->worker ? call->fd : call->end->fd, .events = POLLIN };

			if (poll(&poller, 1, HEAR_MS) <= 0)
				continue;
			if (call->worker)
				on_worker(call);
			else
				on_helper(call->end, POLLIN);
			has_news = true;
		}
	return has_news;
}

static bool is_told(const struct call *call)
{
	return call->changes && call->result >= 0;
}

static void send_done_to(uint8_t kind, uint64_t object)
{
	bool wanted = false;
	size_t kept = 0;

	for (const struct call *call = calls; call; call = call->next)
		wanted |= call->state == CALL_DONE && is_about(call, kind, object) && is_told(call);
	while (wanted) {
		kept = describe(kind, object);
		wanted = settle(kind, object);
	}
	for (struct call *call = calls; call; call = call->next)
		if (call->state == CALL_DONE && is_about(call, kind, object))
			deliver_answer(call, call->data, is_told(call) ? kept : 0);
}

void send_done(void)
{
	for (struct call *call = calls; call; call = call->next)
		if (call->state == CALL_DONE)
			send_done_to(call->head.kind, call->object);
}

/* -- replicas of remote objects ---------------------------------------------------------------- */

static bool is_later(const char *path, uint64_t version)
{
	struct {
		uint32_t owner;
		struct frame_kept head;
	} __attribute__((packed)) known;

	return read_file(path, &known, sizeof(known)) < (ssize_t)sizeof(known) || known.head.version <= version;
}

void keep_object(uint32_t owner, uint8_t kind, const void *data, size_t length)
{
	struct iovec parts[] = {
		{ .iov_base = &owner, .iov_len = sizeof(owner) },
		{ .iov_base = (void *)(uintptr_t)data, .iov_len = length },
	};
	/* Only the I/O proxy writes these files, so the version written last needs no read. */
	static char last_path[64];
	static uint64_t written;
	struct frame_kept head;
	char path[64], fresh[72];

	if (length < sizeof(head) || !is_peer(owner))
		return;
	memcpy(&head, data, sizeof(head));
	(void)snprintf(path, sizeof(path), DIRECTORY "/%u-%016llx", kind, (unsigned long long)head.object);
	if ((strcmp(path, last_path) || head.version < written) && !is_later(path, head.version))
		return;
	strcpy(last_path, path);
	written = head.version;
	(void)snprintf(fresh, sizeof(fresh), "%s.partial", path);
	if (!write_file(fresh, parts, 2) || rename(fresh, path))
		perror("porter: " DIRECTORY);
}

/* -- objects of which other nodes have replicas ------------------------------------------------ */

/* When an object with this mark is removed, ssid makes all nodes forget their replicas. */
void note_copied(uint8_t kind, uint64_t object)
{
	static uint8_t last_kind;
	static uint64_t last_object;
	char path[64];

	if (kind == last_kind && object == last_object)
		return;
	(void)snprintf(path, sizeof(path), DIRECTORY "/%u-%016llx.copied", kind, (unsigned long long)object);
	(void)mark_file(path);
	last_kind = kind;
	last_object = object;
}

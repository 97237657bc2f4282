/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Records the System V calls of other nodes in a file in RAM, where the next I/O proxy finds them if this one is
 * killed.
 *
 * Unlike descriptors, System V objects outlive the I/O proxy, and callers repeat their unanswered calls to the next
 * one. A call that has taken effect must then get its earlier result. The file also lists the I/O helpers that own
 * SEM_UNDO adjustments. They outlive the I/O proxy too, because their exit would release other processes' semaphores.
 */
#include "ioproxy.h"

#include <signal.h>
#include <sys/prctl.h>

#define RECORDS "/run/ssi/porter.records"
#define WORKER_NAME "ssi-worker"

enum {
	MOST_RECORDS = 8192, /* the file is sparse */
	AGAIN_MS = 5,
	INTERRUPT_MS = 30000,
};

enum record_state {
	RECORD_FREE,
	RECORD_NO_EFFECT,
	RECORD_BEGUN, /* the system call may have taken effect */
	RECORD_DONE,
	RECORD_HELPER,
};

struct record {
	_Atomic enum record_state state; /* written last, because the writer may be killed at any point */
	_Atomic pid_t child;		 /* the worker while it makes the call, or the I/O helper */
	_Atomic bool has_served;	 /* the I/O helper may own adjustments */
	uint32_t owner, length, value;
	uint64_t id; /* of the call, or the PID of the process that the I/O helper serves */
	int64_t result;
	unsigned char data[sizeof(long) + FRAME_MOST_MESSAGE];
};

static struct {
	uint32_t touched; /* the records after these occupy no memory */
	struct record all[MOST_RECORDS];
} * records;

static bool is_touched(const struct record *record)
{
	return record < records->all + records->touched;
}

static struct record *find_record(uint32_t owner, uint64_t id, bool of_helper)
{
	for (struct record *one = records->all; is_touched(one); one++)
		if (one->state != RECORD_FREE && one->owner == owner && one->id == id &&
		    (one->state == RECORD_HELPER) == of_helper)
			return one;
	return NULL;
}

static struct record *add_record(uint32_t owner, uint64_t id, enum record_state state, pid_t child)
{
	struct record *record = records->all;

	while (is_touched(record) && record->state != RECORD_FREE)
		record++;
	if (record == records->all + MOST_RECORDS)
		return NULL;
	if (!is_touched(record))
		records->touched++;
	record->owner = owner;
	record->id = id;
	record->child = child;
	record->has_served = false;
	record->state = state;
	return record;
}

void free_record(struct record *record)
{
	if (record)
		record->state = RECORD_FREE;
}

/* -- calls -------------------------------------------------------------------------------------- */

void do_once(struct call *call, worker_act *act)
{
	struct record *record = find_record(call->head.owner, call->head.id, false);

	if (!record)
		record = add_record(call->head.owner, call->head.id, RECORD_NO_EFFECT, 0);
	call->record = record;
	if (!record) {
		answer(call, -ENOMEM, NULL, 0);
	} else if (record->state == RECORD_DONE) {
		call->value = record->value;
		answer(call, record->result, record->data, record->length);
	} else if (record->state == RECORD_BEGUN) {
		answer(call, -EIO, NULL, 0);
	} else {
		record->value = call->value;
		do_or_wait(call, act, -1);
	}
}

void record_start(struct record *record, bool in_worker)
{
	if (!record)
		return;
	/* A worker that died with the I/O proxy could not record whether its wait has ended. */
	if (in_worker) {
		(void)prctl(PR_SET_NAME, WORKER_NAME);
		record->child = getpid();
		outlive_parent();
	}
	record->state = RECORD_BEGUN;
}

void record_result(struct record *record, int64_t result, const void *data, size_t length)
{
	if (!record)
		return;
	if (length <= sizeof(record->data)) {
		memcpy(record->data, data, length);
		record->length = (uint32_t)length;
		record->result = result;
		record->state = result < 0 ? RECORD_NO_EFFECT : RECORD_DONE;
	}
	record->child = 0;
}

/* -- I/O helpers -------------------------------------------------------------------------------- */

bool record_helper(const struct end *end)
{
	return add_record(end->owner, end->number, RECORD_HELPER, end->helper);
}

void record_serving(void)
{
	static struct record *own;
	const struct end *end = next_end(NULL, KIND_IPC);

	/* The I/O proxy has recorded this I/O helper before it passed on the first call. */
	if (!own)
		own = find_record(end->owner, end->number, true);
	if (!own)
		_exit(1);
	outlive_parent();
	own->has_served = true;
}

/* The record stays until the process exits, because the process may count on semaphores that are now released. */
static void record_helper_exit(struct record *record)
{
	if (record && record->has_served)
		record->child = 0;
	else
		free_record(record);
}

void forget_helper(struct end *end)
{
	record_helper_exit(find_record(end->owner, end->number, true));
}

bool has_had_helper(uint32_t owner, uint32_t pid)
{
	return find_record(owner, pid, true);
}

void forget_process(uint32_t owner, uint32_t pid)
{
	free_record(find_record(owner, pid, true));
}

/* -- the records of an earlier I/O proxy -------------------------------------------------------- */

/* Another process may have the PID of a child that has been killed. */
static bool has_name(pid_t pid, const char *name)
{
	char text[32];

	return pid && read_about(pid, "comm", text, sizeof(text)) && !strncmp(text, name, strlen(name));
}

/* Returns whether a worker has still to record its result. */
static bool signal_workers(int number)
{
	bool has_some = false;

	for (struct record *one = records->all; is_touched(one); one++) {
		const pid_t child = one->child;

		if (one->state != RECORD_FREE && has_name(child, WORKER_NAME))
			has_some |= !kill(child, number);
	}
	return has_some;
}

static void adopt_helper(struct record *record)
{
	const bool is_alive = has_name(record->child, HELPER_NAME);
	const int line = is_alive ? fetch_line(record->child) : -1;

	/* Nothing else would ever end such an I/O helper. */
	if (is_alive && line < 0) {
		perror("porter: cannot take over an I/O helper");
		(void)kill(record->child, SIGKILL);
	}
	if (line < 0) {
		record_helper_exit(record);
		return;
	}
	(void)add_end((struct end){
		.kind = KIND_IPC,
		.owner = record->owner,
		.number = record->id,
		.fd = line,
		.helper = record->child,
	});
}

void begin_records(void)
{
	const int64_t deadline_ms = now_ms() + INTERRUPT_MS;

	records = map_file(RECORDS, sizeof(*records));
	/* The signal has no effect before the worker has entered its system call. */
	while (signal_workers(SIGUSR1) && now_ms() < deadline_ms)
		(void)poll(NULL, 0, AGAIN_MS);
	(void)signal_workers(SIGKILL);
	for (struct record *one = records->all; is_touched(one); one++)
		if (one->state == RECORD_HELPER)
			adopt_helper(one);
}

void drop_lost_records(void)
{
	for (struct end *end = next_end(NULL, KIND_IPC); end; end = next_end(end, KIND_IPC))
		if (!is_peer(end->owner))
			close_end(end);
	for (struct record *one = records->all; is_touched(one); one++)
		if (!is_peer(one->owner))
			free_record(one);
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Performs the calls of other nodes' processes on this node's System V IPC objects.
 *
 * The I/O proxy makes the system call with the caller's credentials, and a worker makes the calls that block. A process
 * that uses SEM_UNDO has an I/O helper, which owns the adjustments. The kernel applies them when the helper exits.
 */
#include "ioproxy.h"
#include "../lib/kernel.h"

#include <linux/msg.h>
#include <linux/sem.h>
#include <linux/shm.h>
#include <sys/syscall.h>
#include <time.h>

enum {
	MOST_TEXT = 64 * 1024,
	SHORT_TEXT = 256,
	MOST_SEMAPHORES = 4000, /* of a set in a replica */
};

/* A replica after its header: this structure, then messages or values, then answers. */
struct about {
	int32_t key;
	uint32_t mode, uid, gid, cuid, cgid;
	uint32_t count, room; /* room: bytes in a queue */
	uint32_t undos;
};

struct message {
	int64_t type;
	uint32_t length, spare;
};

struct value {
	int32_t value;
	int32_t undo; /* the sum of the adjustments of this node's own processes */
};

/* One adjustment for each semaphore follows. */
struct undo {
	uint32_t owner, pid;
};

static union {
	struct ipc64_perm permissions; /* the first member of `set`, `queue` and `memory` */
	struct {
		long type;
		unsigned char text[MOST_TEXT];
	} message;
	struct semid64_ds set;
	struct msqid64_ds queue;
	struct shmid64_ds memory;
	uint16_t values[MOST_TEXT / sizeof(uint16_t)];
} outcome;

/* `object` is encoded like a frame's `end`. */
static uint32_t kind_of(uint64_t object)
{
	return (uint32_t)(object >> 32);
}

static int id_of(uint64_t object)
{
	return (int)(uint32_t)object;
}

/* -- the system calls --------------------------------------------------------------------------- */

static int64_t do_semop(const struct frame *head, const void *data, size_t length, bool wait)
{
	const struct timespec now = { 0 };
	const struct timespec most = {
		.tv_sec = head->offset / 1000000000,
		.tv_nsec = head->offset % 1000000000,
	};
	const struct timespec *timeout = !wait ? &now : head->offset < 0 ? NULL : &most;

	return syscall(SYS_semtimedop, id_of(head->end), data, length / sizeof(struct sembuf), timeout);
}

/* semctl() and its like. */
static long control_object(uint64_t object, int command, int number, void *about)
{
	switch (kind_of(object)) {
	case IPC_SEMAPHORES:
		return syscall(SYS_semctl, id_of(object), number, command, about);
	case IPC_QUEUE:
		return syscall(SYS_msgctl, id_of(object), command, about);
	default:
		return syscall(SYS_shmctl, id_of(object), command, about);
	}
}

static int64_t get_object(const struct frame *head)
{
	const key_t key = id_of(head->end);

	switch (kind_of(head->end)) {
	case IPC_SEMAPHORES:
		return syscall(SYS_semget, key, (int)head->offset, (int)head->value);
	case IPC_QUEUE:
		return syscall(SYS_msgget, key, (int)head->value);
	default:
		return syscall(SYS_shmget, key, (size_t)head->offset, (int)head->value);
	}
}

static size_t count_semaphores(int id)
{
	struct semid64_ds about = { 0 };

	return syscall(SYS_semctl, id, 0, IPC_STAT, &about) ? 0 : about.sem_nsems;
}

/* The command's buffer is `outcome`, which is large enough for every command. */
static int64_t control(const struct frame *head, const void *data, size_t length)
{
	const bool is_set = kind_of(head->end) == IPC_SEMAPHORES;
	const int command = (int)head->value;

	memcpy(&outcome, data, length < sizeof(outcome) ? length : sizeof(outcome));
	if (is_set && command == SETALL && length < count_semaphores(id_of(head->end)) * sizeof(outcome.values[0])) {
		errno = EFAULT;
		return -1;
	}
	return control_object(head->end, command, (int)head->size,
			      is_set && command == SETVAL ? (void *)(uintptr_t)head->offset : &outcome);
}

static int64_t do_call(const struct frame *head, const void *data, size_t length, bool wait)
{
	const int flags = (int)head->value | (wait ? 0 : IPC_NOWAIT);

	switch (head->operation) {
	case OPERATION_SEMOP:
		return do_semop(head, data, length, wait);
	case OPERATION_MSGSND:
		if (length < sizeof(long))
			break;
		return syscall(SYS_msgsnd, id_of(head->end), data, length - sizeof(long), flags);
	case OPERATION_MSGRCV:
		return syscall(SYS_msgrcv, id_of(head->end), &outcome,
			       head->size < MOST_TEXT ? head->size : (size_t)MOST_TEXT, (long)head->offset, flags);
	case OPERATION_GET:
		return get_object(head);
	case OPERATION_CONTROL:
		return control(head, data, length);
	default:
		break;
	}
	errno = EINVAL;
	return -1;
}

static size_t size_of_outcome(const struct frame *head, int64_t result)
{
	if (result < 0)
		return 0;
	if (head->operation == OPERATION_MSGRCV)
		return sizeof(long) + (size_t)result;
	if (head->operation != OPERATION_CONTROL)
		return 0;
	if (head->value == GETALL && kind_of(head->end) == IPC_SEMAPHORES)
		return count_semaphores(id_of(head->end)) * sizeof(outcome.values[0]);
	if (head->value != IPC_STAT)
		return 0;
	return kind_of(head->end) == IPC_SEMAPHORES ? sizeof(outcome.set) :
	       kind_of(head->end) == IPC_QUEUE	    ? sizeof(outcome.queue) :
						      sizeof(outcome.memory);
}

/* -- operations -------------------------------------------------------------------------------- */

bool have_flag(const unsigned char *operations, size_t length, int flag, bool all)
{
	struct sembuf operation;

	for (size_t at = 0; at + sizeof(operation) <= length; at += sizeof(operation)) {
		memcpy(&operation, operations + at, sizeof(operation));
		if (!(operation.sem_flg & flag) == all)
			return !all;
	}
	return all;
}

static bool has_flag(const struct call *call, int flag, bool all)
{
	const struct given given = read_given(call);

	return call->head.operation == OPERATION_SEMOP && given.data && have_flag(given.data, given.length, flag, all);
}

/* Whether the call failed only because the I/O proxy did not wait. */
static bool would_wait(const struct call *call, int64_t result)
{
	const struct frame *head = &call->head;

	switch (head->operation) {
	case OPERATION_MSGSND:
		return result == -EAGAIN && !(head->value & IPC_NOWAIT);
	case OPERATION_MSGRCV:
		return result == -ENOMSG && !(head->value & IPC_NOWAIT);
	case OPERATION_SEMOP:
		return result == -EAGAIN && head->offset && !has_flag(call, IPC_NOWAIT, true);
	default:
		return false;
	}
}

static bool changes(const struct frame *head)
{
	switch (head->operation) {
	case OPERATION_SEMOP:
	case OPERATION_MSGSND:
	case OPERATION_LOOK:
		return true;
	case OPERATION_MSGRCV:
		return !(head->value & MSG_COPY);
	case OPERATION_CONTROL:
		return head->value == IPC_SET || head->value == SETVAL || head->value == SETALL;
	default:
		return false;
	}
}

/* Performs the call with the caller's credentials. */
static struct outcome perform(const struct call *call, int fd, bool waits)
{
	const struct given given = read_given(call);
	int64_t result = given.data ? -EPERM : -EINVAL;

	(void)fd;
	if (given.data && become(&given)) {
		record_start(call->record, waits);
		result = failing(do_call(&call->head, given.data, given.length, waits));
		record_result(call->record, result, &outcome, call->record ? size_of_outcome(&call->head, result) : 0);
	}
	become_root(&given);
	return (struct outcome){
		.result = result,
		.value = call->value,
		.data = &outcome,
		.length = size_of_outcome(&call->head, result),
		.would_wait = !waits && would_wait(call, result),
	};
}

static void remove_object(struct call *call)
{
	call->object = call->head.end;
	call->removes = true;
	call->remover = read_given(call).caller.pid;
	/* The object's key. */
	call->value = control_object(call->object, IPC_STAT, 0, &outcome) ? 0 : (uint32_t)outcome.permissions.key;
	do_once(call, perform);
}

static struct end *begin_undoer(uint32_t owner, uint32_t pid)
{
	struct end *end = begin_helper((struct end){ .kind = KIND_IPC, .owner = owner, .number = pid, .fd = OWN_LINE });

	if (!end || record_helper(end))
		return end;
	close_end(end);
	return NULL;
}

static void do_with_undo(struct call *call)
{
	call->undoer = read_given(call).caller.pid;
	call->end = find_end(KIND_IPC, call->head.owner, call->undoer);
	if (!call->end && has_had_helper(call->head.owner, call->undoer)) {
		answer(call, -EIO, NULL, 0);
		return;
	}
	if (!call->end)
		call->end = begin_undoer(call->head.owner, call->undoer);
	if (call->end)
		pass_on(call);
	else
		answer(call, -ENOMEM, NULL, 0);
}

/* An I/O helper remembers its answers itself. */
static void release(const struct call *call)
{
	const struct frame done = {
		.type = FRAME_DONE, .kind = KIND_IPC, .owner = call->head.owner, .id = call->head.id
	};
	const struct end *end = call->undoer ? find_end(KIND_IPC, call->head.owner, call->undoer) : NULL;

	if (end)
		(void)send_packet(end->fd, &done, NULL, 0, -1);
	free_record(call->record);
}

static void end_process(struct call *call)
{
	struct end *end = find_end(KIND_IPC, call->head.owner, call->head.value);

	/* The answer comes last: without it, the caller repeats the call to the next I/O proxy. */
	if (end)
		close_end(end);
	forget_process(call->head.owner, call->head.value);
	answer(call, 0, NULL, 0);
}

/* -- replicas ---------------------------------------------------------------------------------- */

static void set_permissions(struct about *about, const struct ipc64_perm *from)
{
	about->key = from->key;
	about->mode = from->mode;
	about->uid = from->uid;
	about->gid = from->gid;
	about->cuid = from->cuid;
	about->cgid = from->cgid;
}

/* Tries a short buffer first: with MSG_COPY the kernel begins by copying in the whole buffer. */
static long copy_message(int id, long place)
{
	const long got = syscall(SYS_msgrcv, id, &outcome, (size_t)SHORT_TEXT, place, IPC_NOWAIT | MSG_COPY);

	if (got >= 0 || errno != E2BIG)
		return got;
	return syscall(SYS_msgrcv, id, &outcome, (size_t)MOST_TEXT, place, IPC_NOWAIT | MSG_COPY);
}

static bool save_messages(int id, uint32_t *count)
{
	for (*count = 0;; ++*count) {
		const long got = copy_message(id, (long)*count);
		const struct message one = { .type = outcome.message.type, .length = (uint32_t)got };

		if (got < 0)
			return errno == ENOMSG;
		if (!save(&one, sizeof(one)) || !save(outcome.message.text, (size_t)got))
			return false;
	}
}

/* Copies the messages one by one, and retries if a local process changed the queue meanwhile. */
static bool save_queue(int id, struct about *about)
{
	struct msqid64_ds before = { 0 }, after = { 0 };
	const size_t start = saved_length;

	for (int tries = 0; tries < 5; tries++) {
		saved_length = start;
		if (syscall(SYS_msgctl, id, IPC_STAT, &before))
			return false;
		after = before;
		about->count = 0;
		if (before.msg_qnum && (!save_messages(id, &about->count) || syscall(SYS_msgctl, id, IPC_STAT, &after)))
			return false;
		if (!memcmp(&before, &after, sizeof(after)))
			break;
	}
	about->room = (uint32_t)after.msg_qbytes;
	set_permissions(about, &after.msg_perm);
	return true;
}

/*
 * The kernel's sums include the adjustments of I/O helpers; the replica lists these adjustments separately, after the
 * values.
 */
static bool save_undo(int id, struct about *about, struct value *values)
{
	static int32_t known[2 * MOST_SEMAPHORES];
	const int32_t *its = known + about->count;
	const size_t place = saved_length, size = about->count * sizeof(*values);

	if (!save(values, size))
		return false;
	for (const struct end *end = next_end(NULL, KIND_IPC); end; end = next_end(end, KIND_IPC)) {
		const struct undo undo = { .owner = end->owner, .pid = (uint32_t)end->number };
		bool has_some = false;

		if (syscall(SYS_semctl, id, end->helper, kernel_number(SSI_GETUNDO), known))
			return false;
		for (uint32_t i = 0; i < about->count; i++) {
			values[i].undo -= its[i];
			has_some |= its[i] != 0;
		}
		if (!has_some)
			continue;
		if (!save(&undo, sizeof(undo)) || !save(its, about->count * sizeof(*its)))
			return false;
		about->undos++;
	}
	memcpy(saved + place, values, size);
	return true;
}

static bool save_semaphores(int id, struct about *about)
{
	static int known[2 * MOST_SEMAPHORES];
	static struct value values[MOST_SEMAPHORES];
	struct semid64_ds set = { 0 };

	if (syscall(SYS_semctl, id, 0, IPC_STAT, &set) || set.sem_nsems > MOST_SEMAPHORES ||
	    syscall(SYS_semctl, id, 0, kernel_number(SSI_GETUNDO), known))
		return false;
	about->count = (uint32_t)set.sem_nsems;
	for (uint32_t i = 0; i < about->count; i++)
		values[i] = (struct value){ .value = known[i], .undo = known[about->count + i] };
	set_permissions(about, &set.sem_perm);
	return save_undo(id, about, values);
}

static enum saying describe(uint64_t object)
{
	const size_t place = saved_length;
	struct about about = { 0 };

	(void)save(&about, sizeof(about));
	errno = 0;
	if (!(kind_of(object) == IPC_QUEUE ? save_queue(id_of(object), &about) :
					     save_semaphores(id_of(object), &about)))
		return errno == EINVAL || errno == EIDRM ? IS_GONE : IS_TOO_LARGE;
	memcpy(saved + place, &about, sizeof(about));
	return IS_SAID;
}

/* -- recreating objects ------------------------------------------------------------------------ */

static bool set_next(uint32_t kind, int id)
{
	char text[16];
	const struct iovec part = { .iov_base = text, .iov_len = (size_t)snprintf(text, sizeof(text), "%d", id) };

	return write_file(kind == IPC_QUEUE ? "/proc/sys/kernel/msg_next_id" : "/proc/sys/kernel/sem_next_id", &part,
			  1);
}

static int64_t make_object(uint64_t object, const struct about *about)
{
	const struct given creator = {
		.caller = { .uid = about->cuid, .gid = about->cgid, .fsuid = about->cuid, .fsgid = about->cgid },
	};
	const struct frame request = {
		.end = FRAME_IPC(kind_of(object), about->key),
		.offset = about->count,
		.value = IPC_CREAT | IPC_EXCL | 0600,
	};
	int64_t made = -EPERM;

	if (!control_object(object, IPC_STAT, 0, &outcome))
		return -EALREADY;
	if (!begin_filling(KIND_IPC, object, "") || !set_next(kind_of(object), id_of(object)))
		return -errno;
	if (become(&creator))
		made = failing(get_object(&request));
	become_root(&creator);
	if (made < 0 || made == id_of(object))
		return made;
	(void)control_object(FRAME_IPC(kind_of(object), made), IPC_RMID, 0, NULL);
	return -EEXIST;
}

static void discard(uint64_t object, const char *name)
{
	(void)name;
	(void)control_object(object, IPC_RMID, 0, NULL);
}

static bool give_permissions(uint64_t object, const struct about *about)
{
	/* A set has its permissions at the same offset. */
	outcome.queue = (struct msqid64_ds){
		.msg_perm = { .uid = about->uid, .gid = about->gid, .mode = about->mode },
		.msg_qbytes = about->room,
	};
	return !control_object(object, IPC_SET, 0, &outcome);
}

static bool make_messages(int id, const struct about *about, struct reader *from)
{
	struct message one;

	for (uint32_t i = 0; i < about->count; i++) {
		const void *text = take_saved(from, &one, sizeof(one)) ? take_saved(from, NULL, one.length) : NULL;

		if (!text || one.length > MOST_TEXT)
			return false;
		outcome.message.type = (long)one.type;
		memcpy(outcome.message.text, text, one.length);
		if (syscall(SYS_msgsnd, id, &outcome, (size_t)one.length, IPC_NOWAIT))
			return false;
	}
	return true;
}

/*
 * Makes a process's I/O helper redo the operations behind the process's adjustments. The answer to RESTORE waits for
 * the I/O helper.
 */
static void make_undo(int id, const struct undo *undo, const int32_t *values, uint32_t count)
{
	struct {
		struct frame_caller caller;
		struct sembuf operations[MOST_SEMAPHORES];
	} given = { .caller = { .pid = undo->pid, .capabilities = UINT64_MAX } };
	struct frame head = {
		.type = FRAME_CALL,
		.kind = KIND_IPC,
		.operation = OPERATION_SEMOP,
		.flags = FLAG_FORGOTTEN,
		.owner = undo->owner,
		.id = (uint64_t)undo->pid << 32 | (uint32_t)id,
		.end = FRAME_IPC(IPC_SEMAPHORES, id),
	};
	size_t used = 0;

	for (uint32_t i = 0; i < count; i++)
		if (values[i])
			given.operations[used++] = (struct sembuf){
				.sem_num = (unsigned short)i,
				.sem_op = (short)-(short)values[i],
				.sem_flg = SEM_UNDO | IPC_NOWAIT,
			};
	head.length = (uint32_t)(sizeof(given.caller) + used * sizeof(given.operations[0]));
	if (used)
		(void)serve_frame(&head, &given, true, -1);
}

/* Sets the values as if all processes with adjustments had ended, then redoes the operations of the
 * processes on live nodes. */
static bool make_values(int id, const struct about *about, struct reader *from)
{
	static int64_t sums[MOST_SEMAPHORES];
	static int32_t values[MOST_SEMAPHORES];
	const size_t size = about->count * sizeof(values[0]);
	struct reader undos;
	struct value one;
	struct undo undo;

	for (uint32_t i = 0; i < about->count; i++) {
		if (!take_saved(from, &one, sizeof(one)))
			return false;
		sums[i] = (int64_t)one.value + one.undo;
	}
	undos = *from;
	for (uint32_t i = 0; i < about->undos; i++) {
		if (!take_saved(from, &undo, sizeof(undo)) || !take_saved(from, values, size))
			return false;
		for (uint32_t j = 0; j < about->count; j++)
			sums[j] += values[j];
	}
	for (uint32_t i = 0; i < about->count; i++)
		outcome.values[i] = (uint16_t)(sums[i] < 0 ? 0 : sums[i] > SEMVMX ? SEMVMX : sums[i]);
	if (syscall(SYS_semctl, id, 0, SETALL, outcome.values))
		return false;
	for (uint32_t i = 0; i < about->undos; i++) {
		(void)take_saved(&undos, &undo, sizeof(undo));
		(void)take_saved(&undos, values, size);
		if (is_peer(undo.owner))
			make_undo(id, &undo, values, about->count);
	}
	return true;
}

/* Copies the list of processes with adjustments, which follows a set's values, to `outcome`;
 * returns its size. */
static size_t list_undoers(const struct about *about, struct reader from)
{
	struct undo *undoers = (struct undo *)(void *)&outcome;
	size_t count = 0;

	(void)take_saved(&from, NULL, about->count * sizeof(struct value));
	while (count < about->undos && count < sizeof(outcome) / sizeof(*undoers) &&
	       take_saved(&from, undoers + count, sizeof(*undoers)) &&
	       take_saved(&from, NULL, about->count * sizeof(int32_t)))
		count++;
	return count * sizeof(*undoers);
}

/* The result is the object's key. The I/O proxy answers once all adjustments are restored. */
static struct outcome restore(const struct call *call, const struct frame_kept *head, struct reader *from)
{
	const uint32_t kind = kind_of(head->object);
	const int id = id_of(head->object);
	struct about about;
	struct reader behind;
	int64_t made;

	if (!take_saved(from, &about, sizeof(about)) || kind > IPC_QUEUE ||
	    (kind == IPC_SEMAPHORES && about.count > MOST_SEMAPHORES))
		return (struct outcome){ .result = -EINVAL };
	behind = *from;
	if (call->head.value & RESTORE_ANEW)
		discard(head->object, "");
	made = make_object(head->object, &about);
	if (made == -EALREADY)
		from->at = from->end;
	else if (made < 0)
		return (struct outcome){ .result = made };
	else if (!give_permissions(head->object, &about) ||
		 !(kind == IPC_QUEUE ? make_messages(id, &about, from) : make_values(id, &about, from)))
		return (struct outcome){ .result = -EIO };
	return (struct outcome){
		.result = (uint32_t)about.key,
		.data = &outcome,
		.length = list_undoers(&about, behind),
	};
}

/* -- calls -------------------------------------------------------------------------------------- */

static void attempt(struct call *call)
{
	const uint8_t operation = call->head.operation;

	if (is_helper) {
		record_serving();
		do_or_wait(call, perform, -1);
		return;
	}
	if (operation == OPERATION_ENDED) {
		end_process(call);
		return;
	}
	if (operation == OPERATION_CONTROL && call->head.value == IPC_RMID) {
		remove_object(call);
		return;
	}
	if (operation != OPERATION_GET && kind_of(call->head.end) != IPC_MEMORY) {
		call->object = call->head.end;
		call->changes = changes(&call->head) && (call->head.owner != own_owner || operation == OPERATION_LOOK);
	}
	if (operation == OPERATION_LOOK)
		answer(call, 0, NULL, 0);
	else if (has_flag(call, SEM_UNDO, false))
		do_with_undo(call);
	else if (changes(&call->head))
		do_once(call, perform);
	else
		do_or_wait(call, perform, -1);
}

const struct kind ipc_kind = {
	.attempt = attempt,
	.forget = forget_helper,
	.release = release,
	.has_no_owners = true,
	.describe = describe,
	.restore = restore,
	.discard = discard,
};

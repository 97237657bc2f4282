/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Receives the system calls that the seccomp filter holds until they are decided (../launcher/filter.h).
 *
 * The I/O proxy forwards operations on remote System V IPC objects to their owner nodes, and ssid decides the other
 * calls. The launcher keeps the listener open. The kernel reports a call only once, so the I/O proxy receives calls
 * into a file in RAM, where the next I/O proxy finds the unfinished ones.
 */
#include "requests.h"
#include "../lib/kernel.h"

#include <linux/msg.h>
#include <linux/seccomp.h>
#include <linux/sem.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#define HELD "/run/ssi/calls"
#define UNDOERS "/run/ssi/undo" /* ssi.node.objects.ipc.undoers reads there */

enum {
	SLOTS = 1024, /* so many calls may be under way; more wait in the kernel */
	AGAIN_MS = 20,
	MOST_OPERATIONS = 500, /* SEMOPM */
	MOST_SEMAPHORES = 16000,
	MOST_STATUS = 4096,
	MOST_GIVEN = FRAME_MOST_MESSAGE + 4096, /* bytes of a call's data */
	ERESTARTNOHAND = 514,			/* the call restarts unless a handler runs; only for a
						 * caller with a pending signal */
};

/* A call's input for the object's owner node, and the address for the answer. */
struct parsed {
	struct frame head;
	uint64_t from, to; /* addresses in the caller's memory */
	size_t length;
	bool is_less_good; /* `length` is only an upper limit */
};

static int listener = -1, signals = -1;
static struct seccomp_notif *held;
static ino_t own_ipc_space, own_user_space;

static struct seccomp_notif *find_held(uint64_t id)
{
	struct seccomp_notif *one = held;

	while (one < held + SLOTS && one->id != id)
		one++;
	return one < held + SLOTS ? one : NULL;
}

static void forget_held(struct seccomp_notif *one)
{
	memset(one, 0, sizeof(*one));
}

/* A killed caller's PID may belong to another process by now, whose rights and memory are off
 * limits. */
static bool still_waits(uint64_t id)
{
	return !ioctl(listener, SECCOMP_IOCTL_NOTIF_ID_VALID, &id);
}

/* -- answers -------------------------------------------------------------------------------------- */

static void respond(uint64_t id, int64_t result, uint32_t flags)
{
	struct seccomp_notif_resp response = {
		.id = id,
		.val = result < 0 ? 0 : result,
		.error = result < 0 ? (int32_t)result : 0,
		.flags = flags,
	};

	/* The ioctl fails if the caller has been killed. */
	(void)ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
	end_syscall(id);
}

/* Copies from or to the caller's memory; returns the number of bytes. */
static size_t copy(const struct seccomp_notif *call, uint64_t address, void *from, const void *to, size_t length)
{
	char path[32];
	ssize_t done = -1;
	int fd;

	if (!length)
		return 0;
	(void)snprintf(path, sizeof(path), "/proc/%u/mem", call->pid);
	fd = open(path, (to ? O_WRONLY : O_RDONLY) | O_CLOEXEC);
	if (fd >= 0 && still_waits(call->id))
		done = to ? pwrite(fd, to, length, (off_t)address) : pread(fd, from, length, (off_t)address);
	close_one(fd);
	return done < 0 ? 0 : (size_t)done;
}

static int64_t error_of(const struct request *request, int64_t result)
{
	const struct seccomp_notif *call = (const void *)request->packet;

	if (result != -EINTR || !request->cancelled || call->data.nr == SYS_semop || call->data.nr == SYS_semtimedop)
		return result;
	return -ERESTARTNOHAND;
}

void answer_syscall(const struct request *request, int64_t result, const void *data, size_t length)
{
	const struct seccomp_notif *call = (const void *)request->packet;

	if (result < 0)
		result = error_of(request, result);
	else if (copy(call, *(const uint64_t *)(const void *)(request->packet + sizeof(*call)), NULL, data, length) <
		 length)
		result = -EFAULT;
	respond(call->id, result, 0);
}

/* -- the caller -------------------------------------------------------------------------------- */

static unsigned long read_number(const char *status, const char *key, int place)
{
	const char *at = strstr(status, key);
	char *end = (char *)(uintptr_t)(at ? at + strlen(key) : "0");
	unsigned long value = 0;

	for (int i = 0; i <= place; i++)
		value = strtoul(end, &end, 10);
	return value;
}

/* Returns the inode of a thread's namespace; 0 if the thread is gone. */
static ino_t find_space(uint32_t thread, const char *kind)
{
	char path[32];
	struct stat space;

	(void)snprintf(path, sizeof(path), "/proc/%u/ns/%s", thread, kind);
	return stat(path, &space) ? 0 : space.st_ino;
}

/* The capabilities of a thread in a user namespace do not count outside. */
static uint64_t read_capabilities(uint32_t thread, const char *status)
{
	const char *at = strstr(status, "\nCapEff:");
	const uint64_t effective = at ? strtoull(at + strlen("\nCapEff:"), NULL, 16) : 0;

	return effective && find_space(thread, "user") == own_user_space ? effective : 0;
}

/* Puts the caller's credentials and groups at `place`; returns their length, 0 if the caller is gone. */
static size_t put_caller(const struct seccomp_notif *call, unsigned char *place, size_t room)
{
	static char status[MOST_STATUS];
	struct frame_caller caller = { 0 };
	char *at;

	if (!read_about((pid_t)call->pid, "status", status, sizeof(status)))
		return 0;
	caller.pid = (uint32_t)read_number(status, "\nTgid:", 0);
	caller.uid = (uint32_t)read_number(status, "\nUid:", 1);
	caller.gid = (uint32_t)read_number(status, "\nGid:", 1);
	caller.fsuid = (uint32_t)read_number(status, "\nUid:", 3);
	caller.fsgid = (uint32_t)read_number(status, "\nGid:", 3);
	caller.capabilities = read_capabilities(call->pid, status);
	at = strstr(status, "\nGroups:");
	at = at ? at + strlen("\nGroups:") : NULL;
	while (at && *at && sizeof(caller) + (caller.groups + 1) * sizeof(gid_t) <= room) {
		char *next;
		const gid_t group = (gid_t)strtoul(at, &next, 10);

		if (next == at || !*next /* the status is cut off here */ || memchr(at, '\n', (size_t)(next - at)))
			break;
		memcpy(place + sizeof(caller) + caller.groups++ * sizeof(group), &group, sizeof(group));
		at = next;
	}
	memcpy(place, &caller, sizeof(caller));
	return sizeof(caller) + caller.groups * sizeof(gid_t);
}

/* The objects of a private IPC namespace are local to the caller's node. */
static bool is_in_own_space(const struct seccomp_notif *call)
{
	const ino_t space = find_space(call->pid, "ipc");

	return space && space != own_ipc_space;
}

/* Other nodes must learn of the exit of a process that uses SEM_UNDO on their objects. */
static void note_undoer(uint32_t pid)
{
	const struct frame told = { .type = FRAME_UNDOES, .value = pid };
	char path[32];

	(void)snprintf(path, sizeof(path), UNDOERS "/%u", pid);
	if (mark_file(path))
		notify_daemon(&told, NULL);
}

/* -- arguments --------------------------------------------------------------------------------- */

/* Returns the remaining timeout: the caller may have migrated, and have waited before the migration. */
static int64_t limit(const struct seccomp_notif *call, int64_t most)
{
	char path[40], text[32] = "";
	int64_t left = -1;
	int fd;

	(void)snprintf(path, sizeof(path), "/proc/%u/wait_left_ns", call->pid);
	fd = open(path, O_RDWR | O_CLOEXEC);
	if (fd < 0)
		return most;
	if (read(fd, text, sizeof(text) - 1) > 0)
		left = strtoll(text, NULL, 10);
	/* Saved for the caller's next node: the kernel does not know of this wait. */
	if (left < 0 || left >= most) {
		(void)!pwrite(fd, text, (size_t)snprintf(text, sizeof(text), "%lld", (long long)most), 0);
		left = most;
	}
	close(fd);
	return left;
}

static int64_t parse_semop(const struct seccomp_notif *call, struct parsed *parsed)
{
	const __u64 *arguments = call->data.args;
	const uint32_t count = (uint32_t)arguments[2];
	struct {
		int64_t seconds, rest;
	} most;

	if (count < 1)
		return -EINVAL;
	if (count > MOST_OPERATIONS)
		return -E2BIG;
	parsed->head.operation = OPERATION_SEMOP;
	parsed->head.offset = -1;
	parsed->from = arguments[1];
	parsed->length = count * sizeof(struct sembuf);
	if (call->data.nr == SYS_semop || !arguments[3])
		return 0;
	if (copy(call, arguments[3], &most, NULL, sizeof(most)) < sizeof(most))
		return -EFAULT;
	if (most.seconds < 0 || most.rest < 0 || most.rest >= 1000000000)
		return -EINVAL;
	parsed->head.offset = most.seconds < INT32_MAX ? most.seconds * 1000000000 + most.rest : INT64_MAX >> 1;
	parsed->head.offset = limit(call, parsed->head.offset);
	return 0;
}

static int64_t parse_msgsnd(const struct seccomp_notif *call, struct parsed *parsed)
{
	const __u64 *arguments = call->data.args;

	if (arguments[2] > FRAME_MOST_MESSAGE)
		return -EINVAL;
	parsed->head.operation = OPERATION_MSGSND;
	parsed->head.value = (uint32_t)arguments[3];
	parsed->from = arguments[1];
	parsed->length = sizeof(long) + arguments[2];
	return 0;
}

static int64_t parse_msgrcv(const struct seccomp_notif *call, struct parsed *parsed)
{
	const __u64 *arguments = call->data.args;

	if ((int64_t)arguments[2] < 0)
		return -EINVAL;
	parsed->head.operation = OPERATION_MSGRCV;
	parsed->head.size = arguments[2] < FRAME_MOST_MESSAGE ? (uint32_t)arguments[2] : FRAME_MOST_MESSAGE;
	parsed->head.offset = (int64_t)arguments[3];
	parsed->head.value = (uint32_t)arguments[4];
	parsed->to = arguments[1];
	return 0;
}

/* Of semctl() and its like. */
static int64_t parse_control(const struct seccomp_notif *call, struct parsed *parsed)
{
	const bool is_set = call->data.nr == SYS_semctl;
	const __u64 *arguments = call->data.args;
	const uint32_t command = (uint32_t)arguments[is_set ? 2 : 1];
	const uint64_t argument = arguments[is_set ? 3 : 2];

	parsed->head.operation = OPERATION_CONTROL;
	parsed->head.value = command;
	parsed->head.size = is_set ? (uint32_t)arguments[1] : 0;
	parsed->from = parsed->to = argument;
	if (command == IPC_RMID)
		return 0;
	/* Several kernels may have the segment. */
	if (call->data.nr == SYS_shmctl)
		return 1;
	if (command == IPC_STAT)
		return 0;
	if (command == IPC_SET) {
		parsed->length = is_set ? sizeof(struct semid64_ds) : sizeof(struct msqid64_ds);
		return 0;
	}
	if (!is_set)
		return 1;
	switch (command) {
	case SETVAL:
		parsed->head.offset = (int32_t)argument;
		return 0;
	case SETALL:
		/* Only the owner node knows the number of semaphores. */
		parsed->length = MOST_SEMAPHORES * sizeof(uint16_t);
		parsed->is_less_good = true;
		return 0;
	case GETVAL:
	case GETALL:
	case GETPID:
	case GETNCNT:
	case GETZCNT:
		return 0;
	default:
		return 1;
	}
}

static const struct deed {
	int number;
	enum frame_ipc kind; /* of the object */
	int64_t (*read)(const struct seccomp_notif *call, struct parsed *parsed);
} deeds[] = {
	{ SYS_semop, IPC_SEMAPHORES, parse_semop },    { SYS_semtimedop, IPC_SEMAPHORES, parse_semop },
	{ SYS_semctl, IPC_SEMAPHORES, parse_control }, { SYS_msgsnd, IPC_QUEUE, parse_msgsnd },
	{ SYS_msgrcv, IPC_QUEUE, parse_msgrcv },       { SYS_msgctl, IPC_QUEUE, parse_control },
	{ SYS_shmctl, IPC_MEMORY, parse_control },
};

/* Returns 0, a negative errno, or 1 if ssid is to decide the call. */
static int64_t read_syscall(const struct seccomp_notif *call, struct parsed *parsed)
{
	for (size_t i = 0; i < sizeof(deeds) / sizeof(deeds[0]); i++)
		if (deeds[i].number == call->data.nr) {
			parsed->head.end = FRAME_IPC(deeds[i].kind, call->data.args[0]);
			return deeds[i].read(call, parsed);
		}
	return 1;
}

/* -- calls ---------------------------------------------------------------------------------------- */

static void report_call(const struct seccomp_notif *call)
{
	const struct frame head = { .type = FRAME_SYSCALL, .length = sizeof(*call), .id = call->id };

	notify_daemon(&head, call);
}

/* Returns 0, or a negative errno. The request's packet is the call, the address for its answer, and the data. */
static int64_t ask_there(const struct seccomp_notif *call, const struct parsed *parsed)
{
	const uint64_t handle = (uint64_t)KIND_IPC << KIND_SHIFT | parsed->head.end;
	const struct route *route = find_route(handle);
	struct request *request;
	unsigned char *data;
	size_t before, length = 0;

	if ((!route && knows_ipc) || (int32_t)call->data.args[0] < 0)
		return -EINVAL;
	request = new_request(sizeof(*call) + sizeof(parsed->to) + MOST_GIVEN);
	memcpy(request->packet, call, sizeof(*call));
	memcpy(request->packet + sizeof(*call), &parsed->to, sizeof(parsed->to));
	request->at = sizeof(*call) + sizeof(parsed->to);
	data = request->packet + request->at;
	/* A message begins with its type. */
	before = put_caller(call, data, MOST_GIVEN - FRAME_MOST_MESSAGE - sizeof(long));
	if (before)
		length = copy(call, parsed->from, data + before, NULL, parsed->length);
	/* The IDs are valid if the caller still waits; a copy of some bytes has checked that. */
	if (!before || (!length && !still_waits(call->id)) || (length < parsed->length && !parsed->is_less_good)) {
		free(request);
		return -EFAULT;
	}
	if (parsed->head.operation == OPERATION_SEMOP && have_flag(data + before, length, SEM_UNDO, false))
		note_undoer(((const struct frame_caller *)(const void *)data)->pid);
	request->unique = call->id;
	request->handle = handle;
	request->head = parsed->head;
	request->head.type = FRAME_CALL;
	request->head.kind = KIND_IPC;
	request->head.id = call->id;
	request->head.owner = route ? route->owner : 0;
	request->head.length = (uint32_t)(before + length);
	begin_request(request, REQUEST_SYSCALL);
	send_request(request);
	return 0;
}

static void begin(const struct seccomp_notif *call)
{
	struct parsed parsed = { 0 };
	int64_t result = read_syscall(call, &parsed);

	if (result > 0) {
		report_call(call);
		return;
	}
	if (is_in_own_space(call)) {
		respond(call->id, 0, SECCOMP_USER_NOTIF_FLAG_CONTINUE);
		return;
	}
	if (!result)
		result = ask_there(call, &parsed);
	if (result < 0)
		respond(call->id, result, 0);
}

void end_syscall(uint64_t id)
{
	struct seccomp_notif *one = held && id ? find_held(id) : NULL;

	if (one)
		forget_held(one);
}

static bool is_asked(uint64_t id)
{
	const struct request *request = requests;

	while (request && (request->state != REQUEST_SYSCALL || request->unique != id))
		request = request->next;
	return request;
}

void repeat_syscalls(void)
{
	for (struct seccomp_notif *one = held; held && one < held + SLOTS; one++) {
		if (!one->id || is_asked(one->id))
			continue;
		if (still_waits(one->id))
			report_call(one);
		else
			forget_held(one);
	}
}

/* -- the listener --------------------------------------------------------------------------------- */

static void on_syscall(void *what, short events)
{
	struct seccomp_notif *free_one = find_held(0);

	(void)what;
	if (!(events & POLLIN)) {
		/* No process has the filter any more. */
		close(listener);
		close(signals);
		listener = -1;
		return;
	}
	/* ENOENT: the caller was killed before this ioctl. */
	if (free_one && !ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, free_one))
		begin(free_one);
}

/* Cancels the requests whose callers have received a signal. */
static void on_signal(void *what, short events)
{
	struct epoll_event event;

	(void)what;
	(void)events;
	(void)epoll_wait(signals, &event, 1, 0);
	for (struct request *request = requests; request; request = request->next) {
		int is_signalled;

		if (request->state != REQUEST_SYSCALL)
			continue;
		is_signalled = ioctl(listener, kernel_number(SSI_SECCOMP_SIGNALLED), &request->unique);
		if (is_signalled > 0 || (is_signalled < 0 && errno == ENOENT))
			cancel_request(request);
	}
}

void take_listener(int fd)
{
	struct epoll_event event = { .events = EPOLLPRI | EPOLLET };
	struct stat space = { 0 };
	const bool is_first = !held;

	if (listener >= 0) {
		close(listener);
		close(signals);
	}
	listener = fd;
	signals = epoll_create1(EPOLL_CLOEXEC);
	(void)epoll_ctl(signals, EPOLL_CTL_ADD, fd, &event);
	if (!is_first)
		return;
	own_ipc_space = stat("/proc/self/ns/ipc", &space) ? 0 : space.st_ino;
	own_user_space = stat("/proc/self/ns/user", &space) ? 0 : space.st_ino;
	held = map_file(HELD, SLOTS * sizeof(*held));
	/* Resumes the calls of an earlier I/O proxy that was killed. */
	for (struct seccomp_notif *one = held; one < held + SLOTS; one++)
		if (one->id && still_waits(one->id))
			begin(one);
		else
			forget_held(one);
}

void await_syscalls(void)
{
	if (listener < 0)
		return;
	await(signals, POLLIN, on_signal, NULL);
	if (find_held(0))
		await(listener, POLLIN, on_syscall, NULL);
	else
		await_time(AGAIN_MS);
}

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * CRIU's plugin: the two barriers at which a move waits for ssid's answer, and the descriptors of
 * the remote device.
 *
 * ssid decides. The plugin holds the process on the source between "dumped" and the answer, and on
 * the target between "ready" and the answer. If ssid dies meanwhile, the plugin waits for the next
 * ssid.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client.h"
#include "become.h"
#include "expiries.h"
#include "pagesource.h"
#include "loose.h"
#include "move.h"
#include "transfer.h"

/* From criu/include/criu-plugin.h, which is a stable interface. */
enum { STAGE_DUMP = 0 };
enum {
	HOOK_DUMP_UNIX_SOCKET = 0,
	HOOK_DUMP_EXT_FILE = 2,
	HOOK_RESTORE_EXT_FILE = 3,
	HOOK_RESUME_DEVICES_LATE = 9,
	HOOK_CHECKPOINT_DEVICES = 11,
	HOOKS = 12
};
enum { PLUGIN_VERSION = 2 << 8 };

struct plugin {
	const char *name;
	int (*init)(int stage);
	void (*exit)(int stage, int result);
	unsigned int version, hooks_count;
	void *hooks[HOOKS];
};

extern struct plugin CR_PLUGIN_DESC;

enum { AGAIN_MS = 200 };

static pid_t held;

/* -- the daemon ------------------------------------------------------------------------------- */

/* The answer to the last question. */
static struct answer answer;

/* Asks until a daemon has answered; returns the verdict. */
static uint32_t ask(uint32_t question, int number)
{
	while (!ask_once(getenv(MOVE_VARIABLE), question, number, &answer))
		(void)poll(NULL, 0, AGAIN_MS);
	return answer.packet.head.verdict;
}

/* -- leaving ---------------------------------------------------------------------------------- */

static int on_process(int pid)
{
	held = pid;
	return ask(MOVE_FROZEN, pid) == MOVE_CONTINUE ? 0 : -1;
}

static int dump_file(int fd, int id)
{
	struct stat file;

	(void)id;
	/* ssid finds the handle of the descriptor. */
	if (fstat(fd, &file) || !S_ISCHR(file.st_mode))
		return -ENOTSUP;
	return 0;
}

static bool has_name(socklen_t size)
{
	return size > sizeof(sa_family_t);
}

/* ssid replaces half a pair in the images. A socket with a name is connected to another program. */
static int dump_socket(int fd, int id)
{
	struct sockaddr_un own, other;
	socklen_t own_size = sizeof(own), other_size = sizeof(other);

	(void)id;
	if (!getenv(MOVE_VARIABLE) || getsockname(fd, (struct sockaddr *)&own, &own_size) || has_name(own_size) ||
	    getpeername(fd, (struct sockaddr *)&other, &other_size) || has_name(other_size))
		return -ENOTSUP;
	return 0;
}

static void kill_held(void)
{
	pid_t pid;
	int status;

	(void)kill(held, SIGKILL);
	/* Reap the threads first, which CRIU traces too: the process does not end before. */
	do
		pid = waitpid(-1, &status, __WALL);
	while (pid >= 0 && (pid != held || WIFSTOPPED(status)));
}

/* Turns the held process into the ghost that the answer describes. Returns 0, or a negative errno. */
static int become_ghost(void)
{
	char *words[GHOST_ARGS];
	char **variables = unpack_argv(&answer, words, GHOST_ARGS);

	if (!variables || !words[0] || answer.packet.head.variables != 1)
		return -EPROTO;
	return become(held, words, variables[0]);
}

/* Returns the PID of the memory keeper, 0 if all memory has been sent, or a negative errno. */
static int keep(void)
{
	const char *words = getenv(MOVE_PAGES);
	int connection, file, pid, follow, failure;
	pid_t keeper;

	if (!words)
		return 0;
	if (sscanf(words, MOVE_PAGES_WORDS, &connection, &file, &pid, &follow) != 4)
		return -EINVAL;
	if (!follow)
		return send_memory(connection, file, held);
	keeper = keep_memory(held);
	if (keeper < 0)
		return keeper;
	failure = serve(connection, held, keeper);
	return failure ? failure : keeper;
}

static void leave(int stage, int result)
{
	static struct looses threads;
	uint32_t verdict;
	int kept, failure = 0;

	if (stage != STAGE_DUMP || result || !held || !getenv(MOVE_VARIABLE))
		return;
	kept = save_expiries(held);
	if (!kept)
		kept = keep();
	verdict = ask(MOVE_DUMPED, kept);
	/* From here on the process ends, and the keeper's memory must stay unchanged. */
	if (kept > 0 && verdict != MOVE_CONTINUE)
		failure = loosen(held, &threads);
	if (verdict == MOVE_HOLD && !failure) {
		(void)ptrace(PTRACE_SETOPTIONS, held, NULL, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL);
		verdict = ask(MOVE_HELD, held);
	}
	switch (verdict) {
	case MOVE_KILL:
		kill_held();
		break;
	case MOVE_GHOST:
		if (!failure)
			failure = become_ghost();
		if (failure)
			tie(&threads);
		break;
	default:
		tie(&threads);
		return;
	}
	(void)ask(MOVE_DONE, failure);
}

/* -- arriving --------------------------------------------------------------------------------- */

static int restore_file(int id)
{
	return ask(MOVE_FILE, id) == MOVE_CONTINUE ? answer.fd : -1;
}

static int arrive(int pid)
{
	/* If CRIU dies, the process must not run: ssid has given no verdict. */
	(void)ptrace(PTRACE_SETOPTIONS, pid, NULL, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL);
	if (ask(MOVE_READY, pid) != MOVE_CONTINUE)
		(void)syscall(SYS_kill, pid, SIGKILL); /* preload.c's kill() would wait for a
							* ghost */
	return 0;
}

static int begin(int stage)
{
	const char *line = getenv(MOVE_LINE);

	if (stage != STAGE_DUMP || !line)
		return 0;
	if (ask(MOVE_BEGIN, 0) != MOVE_CONTINUE || dup2(answer.fd, (int)strtol(line, NULL, 10)) < 0)
		return -1;
	close(answer.fd);
	return 0;
}

struct plugin CR_PLUGIN_DESC = {
	.name = "ssi", .init = begin, .exit = leave, .version = PLUGIN_VERSION, .hooks_count = HOOKS,
	.hooks = {
		[HOOK_DUMP_UNIX_SOCKET] = (void *)dump_socket,
		[HOOK_DUMP_EXT_FILE] = (void *)dump_file,
		[HOOK_RESTORE_EXT_FILE] = (void *)restore_file,
		[HOOK_RESUME_DEVICES_LATE] = (void *)arrive,
		[HOOK_CHECKPOINT_DEVICES] = (void *)on_process,
	},
};

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * CRIU's plugin: the two barriers at which a migration waits for ssid's answer, the descriptors of the remote device,
 * and the table of all hooks.
 *
 * ssid decides. The plugin holds the process on the source between "dumped" and the answer, and on the target between
 * "ready" and the answer. If ssid dies meanwhile, the plugin waits for the next ssid.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#include "become.h"
#include "bypass.h"
#include "client.h"
#include "cuts.h"
#include "expiries.h"
#include "inplace.h"
#include "kernelfiles.h"
#include "locks.h"
#include "loose.h"
#include "mounts.h"
#include "move.h"
#include "owners.h"
#include "priorities.h"
#include "proc.h"
#include "recovery.h"
#include "ssi-hooks.h"
#include "threads.h"
#include "tree.h"
#include "unlinked.h"
#include "waits.h"
#include "zombies.h"

/* From criu/include/criu-plugin.h, which is a stable interface. */
enum { STAGE_DUMP = 0, STAGE_RESTORE = 2 };
enum {
	HOOK_DUMP_UNIX_SOCKET = 0,
	HOOK_DUMP_EXT_FILE = 2,
	HOOK_RESTORE_EXT_FILE = 3,
	HOOK_RESUME_DEVICES_LATE = 9,
	HOOK_CHECKPOINT_DEVICES = 11,
	HOOKS = CR_PLUGIN_HOOK__SSI_MAX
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

/* The held processes, each after its parent. */
static pid_t *held;
static size_t held_count;

static bool add_held(pid_t pid)
{
	pid_t *more = reallocarray(held, held_count + 1, sizeof(*held));

	if (!more)
		return false;
	held = more;
	held[held_count++] = pid;
	return true;
}

static bool end_with_criu(pid_t pid)
{
	return !ptrace(PTRACE_SETOPTIONS, pid, NULL, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL);
}

/* -- the daemon ------------------------------------------------------------------------------- */

/* The answer to the last question. */
static struct answer answer;

/* Asks until a daemon has answered; returns the decision. */
static uint32_t ask(uint32_t question, int number)
{
	return ask_until_answered(getenv(MOVE_VARIABLE), question, number, &answer);
}

/* -- leaving ---------------------------------------------------------------------------------- */

/* CRIU calls this for each process, when all are frozen. */
static int on_process(int pid)
{
	if (!add_held(pid))
		return -1;
	return held_count > 1 || ask(MOVE_FROZEN, pid) == MOVE_CONTINUE ? 0 : -1;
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

static bool is_syslog(const struct sockaddr_un *address)
{
	return !strcmp(address->sun_path, "/run/syslog") || !strcmp(address->sun_path, "/dev/log");
}

/* ssid replaces half a pair in the images, and a client of the syslog (src/ssi/node/migration/tree/syslog.py).
 * Any other socket with a name is connected to another program. */
static int dump_socket(int fd, int id)
{
	struct sockaddr_un own, other = { 0 };
	socklen_t own_size = sizeof(own), other_size = sizeof(other);

	(void)id;
	if (!getenv(MOVE_VARIABLE) || getsockname(fd, (struct sockaddr *)&own, &own_size) || has_name(own_size) ||
	    getpeername(fd, (struct sockaddr *)&other, &other_size) || (has_name(other_size) && !is_syslog(&other)))
		return -ENOTSUP;
	return 0;
}

static void kill_held(pid_t pid)
{
	siginfo_t info;

	(void)kill(pid, SIGKILL);
	/* Reap the threads first, which CRIU traces too: the process does not end before. */
	while (!waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT | __WALL))
		(void)waitpid(-1, NULL, __WALL);
}

/* Turns the held process into the ghost that the answer describes. Returns 0, or a negative errno. */
static int become_ghost(pid_t pid)
{
	char *words[GHOST_ARGS];
	char **variables = unpack_argv(&answer, words, GHOST_ARGS);

	if (!variables || !words[0] || answer.packet.head.variables != 1)
		return -EPROTO;
	return become(pid, GHOST_PROGRAM, words, variables[0]);
}

/* Carries out the decision for each descendant. Returns 0, or a negative errno. */
static int release_descendants(void)
{
	int failure = 0;

	for (size_t i = 1; i < held_count; i++) {
		const bool stays_as_ghost = ask(MOVE_HELD, held[i]) == MOVE_GHOST;
		const int result = stays_as_ghost ? become_ghost(held[i]) : 0;

		if (!stays_as_ghost || result)
			kill_held(held[i]);
		failure = result ? result : failure;
	}
	return failure;
}

static void leave(int stage, int result)
{
	static struct looses threads;
	uint32_t verdict;
	int kept = 0, failure = 0, later;

	if (stage != STAGE_DUMP || result || !held || !getenv(MOVE_VARIABLE))
		return;
	for (size_t i = 0; i < held_count && !kept; i++)
		kept = save_expiries(held[i]);
	if (!kept)
		kept = send_or_hold_pages(held[0]);
	verdict = ask(MOVE_DUMPED, kept);
	/* From here on the process is terminated, and the memory holder's memory must stay unchanged. */
	if (kept > 0 && verdict != MOVE_CONTINUE)
		failure = loosen(held[0], &threads);
	if (verdict == MOVE_HOLD && !failure) {
		for (size_t i = 0; i < held_count; i++)
			(void)end_with_criu(held[i]);
		verdict = ask(MOVE_HELD, held[0]);
	}
	switch (verdict) {
	case MOVE_KILL:
		kill_held(held[0]);
		break;
	case MOVE_GHOST:
		if (!failure)
			failure = become_ghost(held[0]);
		if (failure)
			tie(&threads);
		break;
	default:
		tie(&threads);
		return;
	}
	later = release_descendants();
	(void)ask(MOVE_DONE, failure ? failure : later);
}

/* -- arriving --------------------------------------------------------------------------------- */

static int restore_file(int id)
{
	return ask(MOVE_FILE, id) == MOVE_CONTINUE ? answer.fd : -1;
}

static int open_file(const char *path, int flags)
{
	if (is_by_handle(path))
		return open_by_handle(path, flags);
	if (is_by_inode(path))
		return open_by_inode(path, flags);
	return is_kernel_file(path) ? open_kernel_file(path, flags) : -ENOTSUP;
}

static void hold_children(pid_t parent)
{
	char name[sizeof("task/4194304/children")];
	FCLOSED FILE *list = NULL;
	int child;

	(void)snprintf(name, sizeof(name), "task/%d/children", parent);
	list = read_proc(parent, name);
	while (list && fscanf(list, "%d", &child) == 1)
		if (end_with_criu(child) && !add_held(child))
			_exit(EXIT_FAILURE);
}

/* On the home node, only the first process was always in its group, and received the terminal's signals. */
static void repeat_terminal_signals(void)
{
	struct __ptrace_peeksiginfo_args next = { .flags = PTRACE_PEEKSIGINFO_SHARED, .nr = 1 };
	siginfo_t info;

	for (; held_count > 1 && ptrace(PTRACE_PEEKSIGINFO, held[0], &next, &info) == 1; next.off++) {
		const int number = info.si_signo;
		const bool is_typed = number == SIGINT || number == SIGQUIT || number == SIGTSTP;

		if (info.si_code != SI_KERNEL || !(is_typed || number == SIGWINCH || number == SIGHUP))
			continue;
		if (number == SIGHUP && getsid(held[0]) == held[0])
			continue; /* a hangup is for the session's leader alone */
		for (size_t i = 1; i < held_count; i++)
			if (getpgid(held[i]) == getpgid(held[0]))
				(void)kill(held[i], number);
	}
}

/* CRIU calls this for each process, when all are restored. One decision applies to them all. */
static int arrive(int pid)
{
	uint32_t verdict;

	if (held)
		return 0;
	/* If CRIU dies, no process may run, because ssid has not decided yet. */
	(void)end_with_criu(pid);
	if (!add_held(pid))
		_exit(EXIT_FAILURE);
	for (size_t i = 0; i < held_count && getenv(MOVE_TREE); i++)
		hold_children(held[i]);
	repeat_terminal_signals();
	/* After its decision, ssid may remove the images before the threads are released. */
	load_waits();
	load_cuts();
	verdict = ask(MOVE_READY, pid);
	if (verdict == MOVE_CONTINUE)
		return 0;
	/* The descendants die with CRIU. */
	if (verdict == MOVE_TURN_BACK && turn_back(pid))
		_exit(EXIT_FAILURE);
	for (size_t i = 0; i < held_count; i++)
		(void)kill(held[i], SIGKILL);
	return 0;
}

static int begin(int stage)
{
	const char *line = getenv(MOVE_LINE);

	if (stage == STAGE_RESTORE)
		catch_faults();
	if (stage != STAGE_DUMP || !line)
		return 0;
	return ask(MOVE_BEGIN, 0) == MOVE_CONTINUE && share_connection(answer.fd, (int)strtol(line, NULL, 10)) ? 0 : -1;
}

struct plugin CR_PLUGIN_DESC = {
	.name = "ssi", .init = begin, .exit = leave, .version = PLUGIN_VERSION, .hooks_count = HOOKS,
	.hooks = {
		[HOOK_DUMP_UNIX_SOCKET] = (void *)dump_socket,
		[HOOK_DUMP_EXT_FILE] = (void *)dump_file,
		[HOOK_RESTORE_EXT_FILE] = (void *)restore_file,
		[HOOK_RESUME_DEVICES_LATE] = (void *)arrive,
		[HOOK_CHECKPOINT_DEVICES] = (void *)on_process,
		[CR_PLUGIN_HOOK__IGNORE_MOUNT] = (void *)ignore_devices,
		[CR_PLUGIN_HOOK__RESOLVE_MOUNT] = (void *)resolve_proc,
		[CR_PLUGIN_HOOK__KEEP_UNLINKED_FILE] = (void *)keep_unlinked,
		[CR_PLUGIN_HOOK__OPEN_FILE] = (void *)open_file,
		[CR_PLUGIN_HOOK__LOCK_FILE] = (void *)queue_for_lock,
		[CR_PLUGIN_HOOK__FORK_IN_PLACE] = (void *)change_roles,
		[CR_PLUGIN_HOOK__RECOVERY_COMMAND] = (void *)describe_recovery,
		[CR_PLUGIN_HOOK__TASK_FORKED] = (void *)report_fork,
		[CR_PLUGIN_HOOK__SESSION_CREATED] = (void *)take_terminal,
		[CR_PLUGIN_HOOK__GROUP_JOINED] = (void *)take_foreground,
		[CR_PLUGIN_HOOK__END_ZOMBIE] = (void *)end_zombie,
		[CR_PLUGIN_HOOK__AGE_OF_CLOCKS] = (void *)find_age_of_clocks,
		[CR_PLUGIN_HOOK__CREATE_INET_SK] = (void *)create_inet_socket,
		[CR_PLUGIN_HOOK__CREATE_UNIX_PAIR] = (void *)create_unix_pair,
		[CR_PLUGIN_HOOK__KEEP_UNIX_FILE] = (void *)keep_socket_files,
		[CR_PLUGIN_HOOK__BIND_UNIX_SK] = (void *)rebind,
		[CR_PLUGIN_HOOK__LISTEN_UNIX_SK] = (void *)listen_as_server,
		[CR_PLUGIN_HOOK__TAKE_PAGES] = (void *)take_pages,
		[CR_PLUGIN_HOOK__INTERRUPT_THREAD] = (void *)on_interrupt,
		[CR_PLUGIN_HOOK__AWAIT_THREAD] = (void *)on_wait,
		[CR_PLUGIN_HOOK__PREPARE_THREAD] = (void *)on_frozen,
		[CR_PLUGIN_HOOK__THREAD_NICE] = (void *)find_own_nice,
		[CR_PLUGIN_HOOK__DETACH_THREAD] = (void *)on_detach,
	},
};

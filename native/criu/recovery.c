/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "recovery.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <unistd.h>

#include "become.h"
#include "client.h"
#include "inplace.h"

#define LAUNCHER "/usr/lib/ssi/launcher"

enum { DECIMAL = 10, HIGH = 100 };

static bool is_place(pid_t pid)
{
	const char *place = getenv(MOVE_PLACE);

	return place && strtol(place, NULL, DECIMAL) == pid;
}

/* Has homecoming turn the task back into the ghost, as the process stays on the source; returns on failure. */
static void be_ghost(void)
{
	char program[] = HOMECOMING, word[] = HOMECOMING_FAILED;
	char *words[] = { program, getenv(MOVE_VARIABLE), word, NULL };

	/* Otherwise the body would get the signals that CRIU's helpers have caused. */
	forget_child_signals();
	(void)execve(HOMECOMING, words, environ);
}

bool turn_back(pid_t pid)
{
	char program[] = HOMECOMING, word[] = HOMECOMING_RESTORED;
	char *words[] = { program, getenv(MOVE_VARIABLE), word, NULL };

	/* homecoming gets the ghost's descriptors from ssid. */
	return !become(pid, HOMECOMING, words, "SSI_KEPT=;") && !ptrace(PTRACE_DETACH, pid, NULL, NULL);
}

/* Turns the task back into a parent proxy, which is a launcher (../launcher/launcher.c). */
static void be_parent_proxy(void)
{
	static struct answer answer;
	char program[] = LAUNCHER, word[] = "again";
	char *words[] = { program, word, NULL }, *none[] = { NULL };

	if (!ask_once(getenv(MOVE_VARIABLE), MOVE_BACK, 0, &answer) ||
	    answer.packet.head.verdict != MOVE_PARENT_PROXY || dup2(answer.fd, HIGH) < 0)
		return;
	(void)close_range(0, HIGH - 1, 0);
	(void)close_range(HIGH + 1, UINT_MAX, 0);
	if (open("/dev/null", O_RDWR) == STDIN_FILENO && dup(STDIN_FILENO) == STDOUT_FILENO &&
	    dup(STDIN_FILENO) == STDERR_FILENO && dup2(HIGH, STDERR_FILENO + 1) > 0 && !chdir("/") &&
	    !setpriority(PRIO_PROCESS, 0, 0))
		(void)execve(LAUNCHER, words, none);
}

/* The task exits, or unloads the plugin, only if its restore has failed. If it cannot recover, it dies of SIGKILL. */
static void __attribute__((destructor)) end(void)
{
	if (!is_place(getpid()))
		return;
	if (getenv(MOVE_USER))
		be_ghost();
	else
		be_parent_proxy();
	(void)kill(getpid(), SIGKILL);
}

static const int faults[] = { SIGSEGV, SIGBUS, SIGABRT, SIGFPE, SIGILL };

static void on_fault(int number)
{
	end();
	(void)signal(number, SIG_DFL);
	(void)raise(number);
}

/* CRIU gives the restored process its own handlers later. */
void catch_faults(void)
{
	sigset_t set;

	if (!is_place(getpid()))
		return;
	sigemptyset(&set);
	for (size_t i = 0; i < sizeof(faults) / sizeof(*faults); i++) {
		(void)signal(faults[i], on_fault);
		sigaddset(&set, faults[i]);
	}
	/* A ghost has all signals blocked. */
	(void)sigprocmask(SIG_UNBLOCK, &set, NULL);
}

int describe_recovery(struct recovery_command *command)
{
	const char *user = getenv(MOVE_USER);

	if (!user)
		return -ENOTSUP;
	*command = (struct recovery_command){
		.program = HOMECOMING,
		.with_signals = HOMECOMING_RESTORED,
		.without_signals = HOMECOMING_FAILED,
	};
	(void)snprintf(command->argument, sizeof(command->argument), "%s", getenv(MOVE_VARIABLE));
	(void)snprintf(command->variable, sizeof(command->variable), "%s=%s", MOVE_USER, user);
	return 0;
}

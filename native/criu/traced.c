/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "traced.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* More than a red zone. */
enum { TRACED_BELOW = 1024 };

/* Returns the address of a system call instruction in a range of memory, 0 for none. */
static uint64_t search_code(int memory, uint64_t start, uint64_t end)
{
	static unsigned char code[TRACED_PIECE];

	for (; start < end; start += sizeof(code)) {
		const size_t size = end - start < sizeof(code) ? end - start : sizeof(code);
		const ssize_t length = pread(memory, code, size, (off_t)start);
		const unsigned char *place = length > 0 ? memmem(code, (size_t)length, SYSTEM_CALL, 2) : NULL;

		if (place)
			return start + (uint64_t)(place - code);
	}
	return 0;
}

uint64_t find_instruction(pid_t pid)
{
	CLOSED const int memory = open_proc(pid, "mem", O_RDONLY);
	uint64_t found = 0;

	for (int any = 0; any <= 1 && !found; any++) {
		FCLOSED FILE *maps = read_proc(pid, "maps");
		struct mapping one;

		while (!found && next_mapping(maps, &one))
			if (!strcmp(one.name, "[vdso]") || (any && !strcmp(one.access, "r-xp")))
				found = search_code(memory, one.start, one.end);
	}
	return found;
}

long set_mask(pid_t pid, uint64_t mask)
{
	return ptrace(PTRACE_SETSIGMASK, pid, sizeof(mask), &mask);
}

bool block_signals(pid_t pid, uint64_t *mask)
{
	return !ptrace(PTRACE_GETSIGMASK, pid, sizeof(*mask), mask) && !set_mask(pid, ~(uint64_t)0);
}

int begin_calls(struct traced *traced, pid_t pid, long options)
{
	traced->pid = pid;
	if (!traced->instruction)
		traced->instruction = find_instruction(pid);
	if (!traced->instruction)
		return -ENOEXEC;
	/* If CRIU is killed, the process is on neither node: the process ends, as its parent
	 * sees. */
	if (ptrace(PTRACE_SETOPTIONS, pid, NULL, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL | options) ||
	    ptrace(PTRACE_GETREGS, pid, NULL, &traced->before) || !block_signals(pid, &traced->mask))
		return -EIO;
	return 0;
}

void end_calls(const struct traced *traced)
{
	(void)set_mask(traced->pid, traced->mask);
	(void)ptrace(PTRACE_SETREGS, traced->pid, NULL, &traced->before);
	(void)ptrace(PTRACE_SETOPTIONS, traced->pid, NULL, PTRACE_O_TRACESYSGOOD);
}

bool read_text(pid_t pid, const char *name, char *word, size_t size)
{
	CLOSED const int file = open_proc(pid, name, O_RDONLY);
	const ssize_t length = file < 0 ? -1 : read(file, word, size - 1);

	word[length > 0 ? length : 0] = 0;
	return length > 0;
}

static bool is_zombie(pid_t pid)
{
	char line[TRACED_LINE];
	const char *name_end = read_text(pid, "stat", line, sizeof(line)) ? strrchr(line, ')') : NULL;

	return !name_end || !strncmp(name_end, ") Z", 3);
}

bool await_status(pid_t pid)
{
	const struct timespec step = { .tv_nsec = TRACED_STEP_NS };
	const int options = WEXITED | WNOWAIT | __WALL;
	siginfo_t info;

	for (bool has_ended = false;; has_ended = is_zombie(pid)) {
		if (waitid(P_PID, (id_t)pid, &info, options | WNOHANG))
			return false;
		if (info.si_pid || has_ended)
			return info.si_pid;
		if (!waitid(P_ALL, 0, &info, options) && info.si_pid == pid)
			return true;
		/* The status of another thread stays for its own caller. */
		(void)nanosleep(&step, NULL);
	}
}

bool resume(pid_t traced, int *status, pid_t waited)
{
	pid_t pid;

	if (ptrace(PTRACE_SYSCALL, traced, NULL, NULL) || (waited == traced && !await_status(traced)))
		return false;
	do
		pid = waitpid(waited, status, __WALL);
	while (pid >= 0 ? pid != traced : errno == EINTR);
	return pid == traced && WIFSTOPPED(*status);
}

long call(const struct traced *traced, long number, uint64_t a, uint64_t b, uint64_t c, uint64_t d, uint64_t e)
{
	const pid_t waited = number == SYS_execve ? -1 : traced->pid;
	struct user_regs_struct regs = traced->before;
	int status, stops = 0;

	regs.rip = traced->instruction;
	regs.rax = (uint64_t)number;
	regs.orig_rax = UINT64_MAX;
	regs.rdi = a;
	regs.rsi = b;
	regs.rdx = c;
	regs.r10 = d;
	regs.r8 = e;
	regs.r9 = 0;
	if (ptrace(PTRACE_SETREGS, traced->pid, NULL, &regs))
		return -errno;
	/* Count the stops at entry and exit. Other stops do not count, nor does the exit of an
	 * earlier call: a new child returns from such a call. */
	for (int tries = 0; tries < TRACED_STOPS && stops < 2; tries++) {
		if (!resume(traced->pid, &status, waited))
			return -ESRCH;
		if (status >> 16 == PTRACE_EVENT_EXEC)
			return 0;
		if (WSTOPSIG(status) != (SIGTRAP | 0x80))
			continue;
		if (ptrace(PTRACE_GETREGS, traced->pid, NULL, &regs))
			return -EIO;
		stops += regs.orig_rax == (uint64_t)number;
	}
	return stops == 2 ? (long)regs.rax : -EIO;
}

uint64_t find_scratch(const struct traced *traced)
{
	return (traced->before.rsp - TRACED_BELOW) & ~(uint64_t)15;
}

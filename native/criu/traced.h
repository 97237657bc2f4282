/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Has a process that we trace make system calls, by an instruction that it has: nothing in its memory is changed
 * for that, and the instruction stays for whoever has the memory later.
 */
#ifndef SSI_TRACED_H
#define SSI_TRACED_H

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/user.h>
#include <sys/wait.h>

#include "proc.h"

/* Older headers have no names for them. */
enum { TRACED_GETSIGMASK = 0x420a, TRACED_SETSIGMASK = 0x420b };

enum { TRACED_STOPS = 64, TRACED_PIECE = 1 << 16 };

/* More than a red zone. */
enum { TRACED_BELOW = 1024 };

/* The instruction that makes one, of two bytes. */
#define SYSTEM_CALL "\x0f\x05"

struct traced {
	pid_t pid;
	struct user_regs_struct before;
	uint64_t mask;		/* the signals that it has blocked */
	uint64_t instruction;
};

/* Returns where a piece of its memory has an instruction that makes a system call, 0 if it has none. */
static inline uint64_t search_code(int memory, uint64_t start, uint64_t end)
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

/* Returns where a process has such an instruction: in its vdso, or in any of its code if it has unmapped that. */
static inline uint64_t find_instruction(pid_t pid)
{
	const int memory = open_proc(pid, "mem", O_RDONLY);
	uint64_t found = 0;

	for (int any = 0; any <= 1 && !found; any++) {
		FILE *maps = read_proc(pid, "maps");
		struct mapping one;

		while (next_mapping(maps, &one, found))
			if (!strcmp(one.name, "[vdso]") || (any && !strcmp(one.access, "r-xp")))
				found = search_code(memory, one.start, one.end);
	}
	if (memory >= 0)
		(void)close(memory);
	return found;
}

static inline long set_mask(pid_t pid, uint64_t mask)
{
	return ptrace((enum __ptrace_request)TRACED_SETSIGMASK, pid, sizeof(mask), &mask);
}

/* Has it hear no signal; returns which it has blocked until then in `mask`, and whether that has worked. */
static inline bool block_signals(pid_t pid, uint64_t *mask)
{
	return !ptrace((enum __ptrace_request)TRACED_GETSIGMASK, pid, sizeof(*mask), mask) &&
		!set_mask(pid, ~(uint64_t)0);
}

/* What comes from now on does not disturb it. The instruction may be known. Returns 0, or a negative errno. */
static inline int begin_calls(struct traced *traced, pid_t pid, long options)
{
	traced->pid = pid;
	if (!traced->instruction)
		traced->instruction = find_instruction(pid);
	if (!traced->instruction)
		return -ENOEXEC;
	/* If we are killed it is neither here nor there: then it ends, as its parent sees. */
	if (ptrace(PTRACE_SETOPTIONS, pid, NULL, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL | options) ||
	    ptrace(PTRACE_GETREGS, pid, NULL, &traced->before) || !block_signals(pid, &traced->mask))
		return -EIO;
	return 0;
}

/* It is as it was. */
static inline void end_calls(const struct traced *traced)
{
	(void)set_mask(traced->pid, traced->mask);
	(void)ptrace(PTRACE_SETREGS, traced->pid, NULL, &traced->before);
	(void)ptrace(PTRACE_SETOPTIONS, traced->pid, NULL, PTRACE_O_TRACESYSGOOD);
}

/* Goes on to the next stop of the process. What else we trace may end meanwhile: an exec waits until we have
 * seen that of its other threads. */
static inline bool go_on(pid_t traced, int *status, pid_t waited)
{
	pid_t pid;

	if (ptrace(PTRACE_SYSCALL, traced, NULL, NULL))
		return false;
	do
		pid = waitpid(waited, status, __WALL);
	while (pid >= 0 ? pid != traced : errno == EINTR);
	return pid == traced && WIFSTOPPED(*status);
}

/* Has it make a system call; returns what that returns. */
static inline long call(const struct traced *traced, long number, uint64_t a, uint64_t b, uint64_t c, uint64_t d,
		 uint64_t e)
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
	/* Into the call, and out of it. What else stops it does not count, nor does the end of a call before it: who
	 * has just been born comes from one. */
	for (int tries = 0; tries < TRACED_STOPS && stops < 2; tries++) {
		if (!go_on(traced->pid, &status, waited))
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

/* Returns a place below what is on its stack. */
static inline uint64_t find_room(const struct traced *traced)
{
	return (traced->before.rsp - TRACED_BELOW) & ~(uint64_t)15;
}

#endif

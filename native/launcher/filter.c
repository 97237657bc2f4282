/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "filter.h"

#include <errno.h>
#include <linux/audit.h>
#include <linux/filter.h>
#include <linux/ioprio.h>
#include <linux/seccomp.h>
#include <linux/ssi.h>
#include <signal.h>
#include <stddef.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <unistd.h>

#include "../lib/ghostly.h"

#define FILTER_LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, (uint32_t)offsetof(struct seccomp_data, field))
#define FILTER_IF(how, value, yes, no) BPF_JUMP(BPF_JMP | (how) | BPF_K, value, yes, no)
#define FILTER_RETURN(value) BPF_STMT(BPF_RET | BPF_K, value)

enum { FILTER_NO_SIGNAL = 0 };

/* Returns the action that holds a call only if its first or second argument refers to a ghost. */
static uint32_t hold_for_ghost(uint32_t argument)
{
	return kernel_knows_ghosts() ? SECCOMP_RET_USER_NOTIF | SSI_SECCOMP_IF_GHOST | argument : SECCOMP_RET_ALLOW;
}

/* Whether a ghost's kernel has the right answer to a call that sends no signal. */
static bool suits_ghost(uint32_t number)
{
	return number == __NR_getpgid || number == __NR_getsid || number == __NR_pidfd_open;
}

/* Each entry has a system call, and the indexes of its PID and signal arguments. */
static const struct filter_call {
	uint32_t number, argument, signal;
} FILTER_CALLS[] = {
	{ __NR_kill, 0, 1 },
	{ __NR_tkill, 0, 1 },
	{ __NR_tgkill, 0, 2 },
	{ __NR_rt_sigqueueinfo, 0, 1 },
	{ __NR_rt_tgsigqueueinfo, 0, 2 },
	{ __NR_getpgid, 0, FILTER_NO_SIGNAL },
	{ __NR_getsid, 0, FILTER_NO_SIGNAL },
	{ __NR_getpriority, 1, FILTER_NO_SIGNAL },
	{ __NR_setpriority, 1, FILTER_NO_SIGNAL },
	{ __NR_sched_setparam, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_getparam, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_setscheduler, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_getscheduler, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_setaffinity, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_getaffinity, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_setattr, 0, FILTER_NO_SIGNAL },
	{ __NR_sched_getattr, 0, FILTER_NO_SIGNAL },
	{ __NR_ioprio_set, 1, FILTER_NO_SIGNAL },
	{ __NR_ioprio_get, 1, FILTER_NO_SIGNAL },
	{ __NR_prlimit64, 0, FILTER_NO_SIGNAL },
	{ __NR_pidfd_open, 0, FILTER_NO_SIGNAL },
};

enum { IPC_BLOCK = 20 };

/*
 * Writes the filter code for System V IPC; the call's number is in the accumulator. The code holds
 * calls with a key that is not private, or an identifier outside `range`; removals, which other
 * nodes may need to know of; and calls that read or change the status of shared memory, which
 * several kernels may have. semtimedop enters at the check of the identifier.
 */
static void filter_ipc(struct sock_filter *code, uint32_t range)
{
	const struct sock_filter block[IPC_BLOCK] = {
		/* 0 */ FILTER_IF(BPF_JEQ, __NR_shmdt, 17, 0),
		/* 1 */ FILTER_IF(BPF_JEQ, __NR_shmget, 11, 0),
		/* 2 */ FILTER_IF(BPF_JEQ, __NR_semget, 10, 0),
		/* 3 */ FILTER_IF(BPF_JEQ, __NR_msgget, 9, 0),
		/* 4 */ FILTER_IF(BPF_JEQ, __NR_semctl, 6, 0),
		/* 5 */ FILTER_IF(BPF_JEQ, __NR_msgctl, 3, 0),
		/* 6 */ FILTER_IF(BPF_JEQ, __NR_shmctl, 0, 8),
		/* 7 */ FILTER_LOAD(args[1]),
		/* 8 */ FILTER_IF(BPF_JGE, 3, 6, 10), /* behind IPC_RMID, IPC_SET and IPC_STAT */
		/* 9 */ FILTER_LOAD(args[1]),
		/* 10 */ FILTER_IF(BPF_JEQ, 0, 8, 4), /* IPC_RMID */
		/* 11 */ FILTER_LOAD(args[2]),
		/* 12 */ FILTER_IF(BPF_JEQ, 0, 6, 2),
		/* 13: a key */ FILTER_LOAD(args[0]),
		/* 14 */ FILTER_IF(BPF_JEQ, 0, 3, 4), /* IPC_PRIVATE */
		/* 15: an identifier */ FILTER_LOAD(args[0]),
		/* 16 */ BPF_STMT(BPF_ALU | BPF_AND | BPF_K, (SSI_IPC_RANGES - 1) << SSI_IPC_RANGE_SHIFT),
		/* 17 */ FILTER_IF(BPF_JEQ, range << SSI_IPC_RANGE_SHIFT, 0, 1),
		/* 18 */ FILTER_RETURN(SECCOMP_RET_ALLOW),
		/* 19 */ FILTER_RETURN(SECCOMP_RET_USER_NOTIF),
	};

	memcpy(code, block, sizeof(block));
}

enum { SETS_BLOCK = 6 };

/* Writes the code that holds two calls on priorities, unless their first argument is `process`. */
static size_t filter_sets(struct sock_filter *code, uint32_t get, uint32_t set, uint32_t process)
{
	const struct sock_filter block[SETS_BLOCK] = {
		FILTER_IF(BPF_JEQ, get, 1, 0),
		FILTER_IF(BPF_JEQ, set, 0, 4),
		FILTER_LOAD(args[0]),
		FILTER_IF(BPF_JEQ, process, 1, 0), /* else a group or a user */
		FILTER_RETURN(SECCOMP_RET_USER_NOTIF),
		FILTER_LOAD(nr),
	};

	memcpy(code, block, sizeof(block));
	return SETS_BLOCK;
}

int filter_install(uint32_t first, uint32_t range)
{
	enum {
		CALLS = sizeof(FILTER_CALLS) / sizeof(FILTER_CALLS[0]),
		EACH = 12,
		HEAD = 28 + IPC_BLOCK + 2 * SETS_BLOCK
	};
	const uint32_t end = first + (1U << SSI_PID_RANGE_SHIFT);
	struct sock_filter code[HEAD + CALLS * EACH + 1];
	struct sock_fprog program = { .filter = code };
	uint32_t lowest = __NR_pidfd_send_signal;
	size_t at = 0;

	for (size_t i = 0; i < CALLS; i++)
		lowest = FILTER_CALLS[i].number < lowest ? FILTER_CALLS[i].number : lowest;
	/* Another architecture's numbers mean other calls; they are left alone. */
	code[at++] = (struct sock_filter)FILTER_LOAD(arch);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, AUDIT_ARCH_X86_64, 1, 0);
	code[at++] = (struct sock_filter)FILTER_RETURN(SECCOMP_RET_ALLOW);
	code[at++] = (struct sock_filter)FILTER_LOAD(nr);
	if (!range) {
		/* A stock kernel would silently give each node another object under one name, and miss file events. */
		code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_inotify_init, 5, 0);
		code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_inotify_init1, 4, 0);
		code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_shmget, 3, 0);
		code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_semget, 2, 0);
		code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_msgget, 1, 0);
		code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_mq_open, 0, 1);
		code[at++] = (struct sock_filter)FILTER_RETURN(SECCOMP_RET_ERRNO | ENOSYS);
	}
	/* The frequent calls, read to wait4, are below all held calls but shared memory's. */
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JGE, lowest, 3, 0);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JGE, __NR_shmctl + 1, 1, 0);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JGE, __NR_shmget, range ? 4 : 0, 0);
	code[at++] = (struct sock_filter)FILTER_RETURN(SECCOMP_RET_ALLOW);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, range ? __NR_semtimedop : UINT32_MAX, 17, 0);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JGE, range ? __NR_msgctl + 1 : 0, IPC_BLOCK + 1, 0);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JGE, __NR_semget, 0, IPC_BLOCK);
	filter_ipc(&code[at], range);
	at += IPC_BLOCK;
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_sync, 2, 0);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_syncfs, 1, 0);
	/* ssid finds out which process the descriptor names. */
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_pidfd_send_signal, 0, 1);
	code[at++] = (struct sock_filter)FILTER_RETURN(SECCOMP_RET_USER_NOTIF);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, __NR_ptrace, 0, 5);
	code[at++] = (struct sock_filter)FILTER_LOAD(args[0]);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, PTRACE_ATTACH, 1, 0);
	code[at++] = (struct sock_filter)FILTER_IF(BPF_JEQ, PTRACE_SEIZE, 0, 1);
	code[at++] = (struct sock_filter)FILTER_RETURN(hold_for_ghost(1));
	code[at++] = (struct sock_filter)FILTER_RETURN(SECCOMP_RET_ALLOW);
	at += filter_sets(&code[at], __NR_getpriority, __NR_setpriority, PRIO_PROCESS);
	at += filter_sets(&code[at], __NR_ioprio_get, __NR_ioprio_set, IOPRIO_WHO_PROCESS);
	for (size_t i = 0; i < CALLS; i++) {
		const struct filter_call *call = &FILTER_CALLS[i];
		uint32_t self = call->number == __NR_kill ? SECCOMP_RET_USER_NOTIF : SECCOMP_RET_ALLOW;
		bool stays = call->signal || suits_ghost(call->number);
		const struct sock_filter block[EACH] = {
			FILTER_IF(BPF_JEQ, call->number, 0, EACH - 1),
			FILTER_LOAD(args[call->argument]),
			FILTER_IF(BPF_JEQ, 0, 4, 0),
			FILTER_IF(BPF_JGE, end, 2, 0), /* or negative */
			FILTER_IF(BPF_JGE, first, 3, 0),
			FILTER_IF(BPF_JGE, 1U << SSI_PID_RANGE_SHIFT, 0, 2),
			FILTER_RETURN(SECCOMP_RET_USER_NOTIF),
			FILTER_RETURN(self),
			FILTER_LOAD(args[call->signal]),
			FILTER_IF(BPF_JEQ, call->signal ? SIGSTOP : UINT32_MAX, 0, 1),
			FILTER_RETURN(SECCOMP_RET_USER_NOTIF),
			FILTER_RETURN(stays ? SECCOMP_RET_ALLOW : hold_for_ghost(call->argument)),
		};

		memcpy(&code[at], block, sizeof(block));
		at += EACH;
	}
	code[at++] = (struct sock_filter)FILTER_RETURN(SECCOMP_RET_ALLOW);
	program.len = (unsigned short)at;
	return (int)syscall(__NR_seccomp, SECCOMP_SET_MODE_FILTER,
			    SECCOMP_FILTER_FLAG_NEW_LISTENER | FILTER_WAIT_KILLABLE, &program);
}

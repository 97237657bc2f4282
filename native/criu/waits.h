/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Restarts the system calls in which a frozen process waits. Each call keeps its deadline, whether the process migrates
 * or stays.
 *
 * Before CRIU interrupts a thread, note_wait() records when the thread's wait ends (wait-goes-on.patch).
 *
 * CRIU leaves a thread just before its call, and would let the thread run there. A pending signal would then arrive
 * before the call instead of interrupting the call, and the thread would wait for a signal that is already delivered.
 * release_thread() has the thread begin its call first, with all signals blocked, and limits its wait.
 */
#ifndef SSI_WAITS_H
#define SSI_WAITS_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>
#include <sys/user.h>

enum { WAIT_LINE = 256, SECOND = 1000000000 };

#pragma GCC visibility push(hidden)
/* Returns the real time in nanoseconds. Only this clock is the same for all: a ghost may have other clocks than ssid.
 */
int64_t read_real(void);
/* Records the deadline of a thread that is about to be interrupted. */
void note_wait(pid_t pid);
/* Reads the waits that the dump has noted. */
void load_waits(void);
/* Sets the registers back before a call that would fail with EINTR; false if there is no such call. */
bool rewind_call(pid_t pid, struct user_regs_struct *regs);
/* Releases a thread into its earlier call. A detach would interrupt the call unless the
 * thread runs already, so CRIU stops tracing by exiting. False if the thread is in no call. */
bool release_thread(pid_t pid);
#pragma GCC visibility pop

#endif

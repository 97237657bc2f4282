/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Calls in which a moving process waits: each call restarts, and keeps its deadline.
 *
 * Before CRIU interrupts a thread, note_wait() records when the thread's wait ends
 * (wait-goes-on.patch), and in which kernel function the thread is: a wait that has been
 * interrupted before is restart_syscall(2) to its thread.
 *
 * CRIU restores a thread just before its call, and would let the thread run there. A pending signal
 * would then arrive before the call instead of ending the call, and the thread would wait for a
 * signal that is already delivered. release_thread() has the thread begin its call first, with all signals
 * blocked, and limits its wait.
 */
#ifndef SSI_WAITS_H
#define SSI_WAITS_H

#include <stdbool.h>
#include <sys/types.h>

enum { WAIT_LINE = 256, SECOND = 1000000000 };

#pragma GCC visibility push(hidden)
/* A thread is about to be interrupted. */
void note_wait(pid_t pid);
/* Releases a restored thread into its earlier call. A detach would interrupt the call unless the
 * thread runs already, so CRIU stops tracing by exiting. False if the thread is in no call. */
bool release_thread(pid_t pid);
#pragma GCC visibility pop

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Reads and writes that the freeze has cut short: each goes on with its remaining bytes, whether the
 * process moves or stays (transfer-goes-on.patch).
 *
 * The images keep the registers of the returned call. So a kernel without the patch leaves a short
 * transfer, and not a repeated one.
 */
#ifndef SSI_CUTS_H
#define SSI_CUTS_H

#include <stdbool.h>
#include <sys/types.h>
#include <sys/user.h>

#pragma GCC visibility push(hidden)
/* A frozen thread has these registers. */
void note_cut(pid_t pid, const struct user_regs_struct *regs);
/* A thread that a signal has stopped has these registers. */
void note_stopped(pid_t pid, const struct user_regs_struct *regs);
/* Gives such a thread its interrupted call back, for the kernel to restart; false for any other thread. */
bool keep_interrupted(pid_t pid);
/* Reads the cuts that the dump has noted. */
void load_cuts(void);
/* Sets a thread back before its cut call. Returns the bytes that are done, or 0 for no such call. */
long rewind_cut(pid_t pid);
/* Makes the call that a thread has just entered skip so many bytes, or else return that count. */
void skip_done(pid_t pid, long done);
#pragma GCC visibility pop

#endif

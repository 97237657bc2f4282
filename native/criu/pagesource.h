/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The memory of a process that leaves. The keeper is a process that shares the memory and never
 * runs. The page server sends that memory to the pager (pager.c) while the moved process goes on.
 */
#ifndef SSI_PAGESOURCE_H
#define SSI_PAGESOURCE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#pragma GCC visibility push(hidden)
/* Returns the PID of a new, traced keeper of a process's memory, or a negative errno. */
pid_t keep_memory(pid_t pid);
/* Pages that the process itself may not read come from /proc/PID/mem, at the cost of a copy. */
bool read_memory(pid_t pid, int memory, uint64_t address, char *bytes, size_t size);
bool send_all(int connection, const char *bytes, size_t size);
/* Forks a page server for a keeper's memory; the keeper ends with the server. Returns 0, or a
 * negative errno. */
int serve(int connection, pid_t pid, pid_t keeper);
#pragma GCC visibility pop

#endif

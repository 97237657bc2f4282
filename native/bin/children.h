/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The children of a ghost, which stayed when the process moved. The ghost reports their state
 * changes, and reaps a zombie as soon as the body has learnt of the child's end.
 */
#ifndef SSI_CHILDREN_H
#define SSI_CHILDREN_H

#include <stdbool.h>
#include <sys/types.h>

/* Reports each child that has ended, stopped or continued; each child stays waitable. */
void scan_children(void (*tell)(pid_t pid, int status));
/* Reaps child `pid` (0: none), whose end the body has learnt of; false if no child is left. */
bool reap_child(pid_t pid);

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Declarations for the files that serve the calls of other nodes: calls.c, workers.c and replicas.c.
 */
#ifndef SSI_CALLS_H
#define SSI_CALLS_H

#include "ioproxy.h"

/* -- calls.c ------------------------------------------------------------------------------------- */

extern const struct kind *const kinds[KINDS];
extern struct call *calls; /* oldest first, the order in which the I/O proxy serves them */
extern struct end *ends;

struct call *find_call(const struct frame *head);
/* Adds a copy of `like` to the calls. */
struct call *add_call(struct call like);
/* Whether the I/O proxy remembers the answer, so that the caller may repeat the call. */
bool is_remembered(const struct call *call);
/* Copies `data` into the call: a frame's data is valid only while the I/O proxy handles the frame. */
void keep_data(struct call *call, const void *data);
/* Sends the answer, followed by `kept` bytes of the replica in `saved`. */
void deliver_answer(struct call *call, const void *data, size_t kept);

/* -- workers.c ----------------------------------------------------------------------------------- */

/* In an I/O helper: tells the I/O proxy which worker performs a call, if any. */
void report_worker(const struct call *call);
void end_worker(struct call *call);
void on_worker(struct call *call);
void on_helper(void *what, short events);

/* -- objects that outlive this node: replicas.c ------------------------------------------------------- */

void report_removal(const struct call *call);
/* Recreates an object of a dead node. */
void restore_object(struct call *call);
/* Answers the calls on such objects that finished in this iteration of the loop, with the objects' replicas. */
void send_done(void);

#endif

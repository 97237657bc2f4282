/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * What the parts share that do calls of other nodes: calls.c, workers.c and kept.c.
 */
#ifndef SSI_CALLS_H
#define SSI_CALLS_H

#include "porter.h"

/* -- calls.c ------------------------------------------------------------------------------------- */

extern const struct kind *const kinds[KINDS];
extern struct call *calls;	/* the oldest first: who has waited longest is served first */
extern struct end *ends;

struct call *find_call(const struct frame *head);
/* Adds a copy. */
struct call *add_call(struct call like);
/* Whether who asks may ask again for its answer. */
bool is_remembered(const struct call *call);
/* What came with the frame is there only while that is heard. */
void keep_data(struct call *call, const void *data);
/* `kept`: so many bytes of `saved` go along. */
void tell_answer(struct call *call, const void *data, size_t kept);

/* -- workers.c ----------------------------------------------------------------------------------- */

void end_worker(struct call *call);
void hear_worker(struct call *call);
void hear_holder(void *what, short events);

/* -- objects that outlive this node: kept.c ------------------------------------------------------- */

void tell_removal(const struct call *call);
/* Has an object made anew that a dead node had. */
void restore_object(struct call *call);
/* Answers what has been done to such objects in this turn, with what they are now. */
void tell_done(void);

#endif

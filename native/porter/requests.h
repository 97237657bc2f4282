/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * What is under way on other nodes: requests.c, and what is special of those of the kernel (channel.c) and of
 * system calls (syscalls.c).
 */
#ifndef SSI_REQUESTS_H
#define SSI_REQUESTS_H

#include "porter.h"

enum { KIND_SHIFT = 56 };

/* Where a handle leads. */
struct leading {
	struct leading *next;
	uint64_t handle, end;
	uint32_t owner;		/* 0: an heir is to have it, or nobody */
	uint8_t flags;
	bool is_told;		/* by this daemon */
};

enum request_state {
	REQUEST_DECIDED,	/* by the daemon */
	REQUEST_ASKED,		/* of the node where the object is */
	REQUEST_WATCHES,	/* the same, and the kernel does not wait for it */
	REQUEST_SYSCALL,	/* the same, of a call that the kernel holds */
	REQUEST_RELAY,		/* the same, of one of `whose` it is */
	REQUEST_OURS,		/* the same, for the daemon */
};

struct request {
	struct request *next;
	enum request_state state;
	uint64_t unique, handle;
	uint32_t operation;	/* FUSE_READ and so on */
	bool cancelled;
	uint32_t about;		/* enum frame_request */
	struct frame head;	/* of the call */
	size_t before, written;	/* bytes that an earlier home has written, and this one so far */
	void *whose;
	uint64_t *polled;	/* of one that watches: whom the kernel wakes */
	size_t at, length;	/* where the call's data is in the packet */
	unsigned char packet[];
};

extern struct request *requests;

/* Whether it is known where all objects of System V IPC are. */
extern bool knows_ipc;

uint8_t kind_of(uint64_t handle);
const struct leading *find_way(uint64_t handle);
/* Returns what an object is called on the node to which its handle leads. */
uint64_t end_of(const struct leading *leading, uint64_t handle);

struct request *new_request(size_t length);
void begin_request(struct request *request, enum request_state state);
void send_request(struct request *request);
/* Has it end soon. */
void cancel_request(struct request *request);
void end_request(struct request *request);
/* There is nobody to be asked. */
void end_lost(struct request *request);

void answer_kernel(const struct request *request, int64_t result, const void *data, size_t length);
/* The daemon is to decide after all. */
bool is_for_daemon(struct request *request, int64_t result);
void answer_relay(const struct request *request, int64_t result, const void *data, size_t length);
void answer_syscall(const struct request *request, int64_t result, const void *data, size_t length);

#endif

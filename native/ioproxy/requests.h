/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Requests pending on other nodes. requests.c has the common code, channel.c the code for kernel
 * requests, and syscalls.c the code for system calls.
 */
#ifndef SSI_REQUESTS_H
#define SSI_REQUESTS_H

#include "ioproxy.h"

enum { KIND_SHIFT = 56 };

/* The node and the object to which a handle refers. */
struct route {
	struct route *next;
	uint64_t handle, end;
	uint32_t owner; /* 0: the object awaits a new owner, or is lost */
	uint8_t flags;
	bool is_told; /* the current ssid has announced this route */
};

enum request_state {
	REQUEST_DECIDED, /* ssid decides the request */
	REQUEST_ASKED,	 /* sent to the object's owner node */
	REQUEST_WATCHES, /* the same, and the kernel does not wait for the answer */
	REQUEST_SYSCALL, /* the same, for a system call that the kernel holds */
	REQUEST_RELAY,	 /* the same, for the relay `whose` */
	REQUEST_OURS,	 /* the same, for ssid */
};

/* A close that the kernel has been told is done, and that ssid has yet to record (closes.c). */
struct saved_close {
	_Atomic uint64_t unique; /* written last; 0 in a free entry */
	uint64_t handle;
};

struct request {
	struct request *next;
	enum request_state state;
	uint64_t unique, handle;
	uint32_t operation; /* FUSE_READ and so on */
	bool cancelled;
	uint32_t about;		/* enum frame_request */
	struct frame head;	/* of the call */
	size_t before, written; /* bytes written by earlier owner nodes, and so far by the current one */
	void *whose;
	struct saved_close *saved;
	uint64_t *polled;  /* of a watch: the poll handle that the kernel wakes */
	size_t at, length; /* where the call's data is in the packet */
	unsigned char packet[];
};

extern struct request *requests;

/* Whether the I/O proxy knows the owner nodes of all System V IPC objects. */
extern bool knows_ipc;

uint8_t kind_of(uint64_t handle);
const struct route *find_route(uint64_t handle);
/* Returns an object's number on the node to which its handle is routed. */
uint64_t end_of(const struct route *route, uint64_t handle);

struct request *new_request(size_t length);
void begin_request(struct request *request, enum request_state state);
void send_request(struct request *request);
/* Makes a request end soon. */
void cancel_request(struct request *request);
void end_request(struct request *request);
/* Gives the outcome to the kernel, the relay or ssid, and ends the request. */
void finish_request(struct request *request, int64_t result, const void *data, size_t length);

/* Returns NULL if the table is full. */
struct saved_close *save_close(uint64_t unique, uint64_t handle);
/* Maps the table, and reports the closes that an earlier I/O proxy has left in it. */
void load_closes(void (*report)(struct saved_close *));

void answer_kernel(const struct request *request, int64_t result, const void *data, size_t length);
/* Passes the request to ssid if the result needs a decision, and returns true then. */
bool is_for_daemon(struct request *request, int64_t result);
void answer_relay(const struct request *request, int64_t result, const void *data, size_t length);
void answer_syscall(const struct request *request, int64_t result, const void *data, size_t length);

#endif

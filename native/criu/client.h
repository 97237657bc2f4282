/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Sends ssid a question about a migration, and receives the answer (move.h). The answer may contain the command line
 * and the environment of a program to execute.
 */
#ifndef SSI_CLIENT_H
#define SSI_CLIENT_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "move.h"

struct answer {
	union {
		struct move_answer head;
		char bytes[MOVE_MAX];
	} packet;
	ssize_t size;
	int fd; /* the answer's descriptor, closed by an exec; -1 for none */
};

#define GHOST_PROGRAM "/usr/bin/onnode"
#define HOMECOMING "/usr/lib/ssi/homecoming"
/* The arguments with which homecoming becomes a ghost again: after a partial restore, and after a complete one. */
#define HOMECOMING_FAILED "failed"
#define HOMECOMING_RESTORED "restored"

/* Enough for a ghost, with the two NULLs. */
enum { GHOST_ARGS = 12 };

#pragma GCC visibility push(hidden)
/* As recv(2); `fd` receives the descriptor that comes with the data, or -1. */
ssize_t receive_packet(int from, void *data, size_t room, int *fd);
/* Returns whether a daemon has answered; `id` may be NULL. */
bool ask_once(const char *id, uint32_t question, int32_t number, struct answer *answer);
/* Asks until a daemon has answered; returns the verdict, or MOVE_REFUSED if the caller may not connect. */
uint32_t ask_until_answered(const char *id, uint32_t question, int32_t number, struct answer *answer);
/* Asks about this process's migration; returns whether a daemon has answered with MOVE_CONTINUE. */
bool notify_daemon(uint32_t question, int32_t number);
/*
 * Points `words` at the answer's words: the arguments, a NULL, the variables, and a NULL. Returns
 * where the variables begin, NULL if the words are incomplete or exceed `room`.
 */
char **unpack_argv(struct answer *answer, char **words, size_t room);
#pragma GCC visibility pop

#endif

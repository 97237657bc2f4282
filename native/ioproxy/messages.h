/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The messages of SOCK_DGRAM and SOCK_SEQPACKET sockets as a byte stream: each message's length (a
 * uint32_t), then its data. So an empty message differs from the end of the stream.
 * image/kernel/patches/unix-forwarder.patch defines the result of poll() with POLLMSG on them.
 */
#ifndef SSI_MESSAGES_H
#define SSI_MESSAGES_H

#include "ioproxy.h"
#include "buffer.h"

enum {
	MESSAGE_HEAD = sizeof(uint32_t),
	MESSAGE_MOST = 1024 * 1024, /* bytes */
	/* The events to poll for together with POLLMSG. */
	MESSAGES_WAIT = POLLPRI,
	MESSAGES_REFUSED = POLLRDBAND, /* the peer receives no more */
	MESSAGES_TAKEN = POLLWRBAND,   /* the peer has received all messages */
	MESSAGES_OVER = POLLMSG,       /* for SOCK_DGRAM: the peer has been closed */
};

short poll_messages(int fd);
/* Returns the size of the first message with its header; 0 if it is incomplete. */
size_t find_message(const struct buffer *buffer);
/* Appends a waiting message, and returns its size; 0 if no more will come, or -1 with errno, such as EAGAIN. */
ssize_t receive_message(struct buffer *buffer, int fd);
/* Sends the first message, which must be complete, and removes it; as send(). */
ssize_t send_message(struct buffer *buffer, int fd);

#endif

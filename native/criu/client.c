/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "client.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "../lib/closed.h"

enum { AGAIN_MS = 200 };

ssize_t receive_packet(int from, void *data, size_t room, int *fd)
{
	union {
		struct cmsghdr align;
		char bytes[CMSG_SPACE(sizeof(int))];
	} control;
	struct iovec part = { .iov_base = data, .iov_len = room };
	struct msghdr message = {
		.msg_iov = &part,
		.msg_iovlen = 1,
		.msg_control = control.bytes,
		.msg_controllen = sizeof(control.bytes),
	};
	ssize_t size;
	struct cmsghdr *head;

	do
		size = recvmsg(from, &message, MSG_CMSG_CLOEXEC);
	while (size < 0 && errno == EINTR);
	*fd = -1;
	head = size > 0 ? CMSG_FIRSTHDR(&message) : NULL;
	if (head && head->cmsg_level == SOL_SOCKET && head->cmsg_type == SCM_RIGHTS)
		memcpy(fd, CMSG_DATA(head), sizeof(*fd));
	return size;
}

bool ask_once(const char *id, uint32_t question, int32_t number, struct answer *answer)
{
	struct sockaddr_un address = { .sun_family = AF_UNIX, .sun_path = MOVE_SOCKET };
	struct move_request request = { .question = question, .number = number };
	CLOSED const int daemon = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);

	if (daemon < 0)
		return false;
	if (id)
		memcpy(request.id, id, strnlen(id, sizeof(request.id)));
	if (connect(daemon, (struct sockaddr *)&address, sizeof(address)) ||
	    send(daemon, &request, sizeof(request), MSG_NOSIGNAL) <= 0)
		return false;
	answer->size = receive_packet(daemon, &answer->packet, sizeof(answer->packet), &answer->fd);
	return answer->size >= (ssize_t)sizeof(answer->packet.head);
}

uint32_t ask_until_answered(const char *id, uint32_t question, int32_t number, struct answer *answer)
{
	for (errno = 0; !ask_once(id, question, number, answer); errno = 0) {
		/* No later daemon would help. */
		if (errno == EACCES || errno == EMFILE)
			return MOVE_REFUSED;
		(void)poll(NULL, 0, AGAIN_MS);
	}
	return answer->packet.head.verdict;
}

bool notify_daemon(uint32_t question, int32_t number)
{
	static struct answer answer;

	return ask_once(getenv(MOVE_VARIABLE), question, number, &answer) &&
	       answer.packet.head.verdict == MOVE_CONTINUE;
}

char **unpack_argv(struct answer *answer, char **words, size_t room)
{
	const size_t count = answer->packet.head.words;
	char *next = answer->packet.bytes + sizeof(answer->packet.head);
	char *end = answer->packet.bytes + answer->size;
	size_t arguments;

	if (count + 2 > room || answer->packet.head.variables > count)
		return NULL;
	arguments = count - answer->packet.head.variables;
	for (size_t i = 0; i < count; i++) {
		char *stop = memchr(next, 0, (size_t)(end - next));

		if (!stop)
			return NULL;
		words[i < arguments ? i : i + 1] = next;
		next = stop + 1;
	}
	words[arguments] = words[count + 1] = NULL;
	return words + arguments + 1;
}

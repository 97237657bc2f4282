/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "owners.h"

#include <netinet/in.h>
#include <stdlib.h>
#include <sys/syscall.h>

#include "proc.h"

#define OWNERS REAL_PROC "/self/fd/3/socket-owners.img"

enum { UNIX_SOCKETS = 0 };

static struct owner {
	unsigned int port;
	uid_t user;
	gid_t group;
} * owners;
static size_t owner_count;

bool load_owners(void)
{
	FCLOSED FILE *list = fopen(OWNERS, "re");
	struct owner one;

	while (list && fscanf(list, "%u %u %u", &one.port, &one.user, &one.group) == 3) {
		struct owner *more = reallocarray(owners, owner_count + 1, sizeof(*owners));

		if (!more)
			return false;
		owners = more;
		owners[owner_count++] = one;
	}
	return true;
}

static const struct owner *find_owner(unsigned int port)
{
	for (size_t i = 0; i < owner_count; i++)
		if (owners[i].port == port)
			return &owners[i];
	return NULL;
}

bool give_to_owner(int fd, const struct sockaddr *address)
{
	/* Both families have the port at the same offset. */
	const unsigned int port = ntohs(((const struct sockaddr_in *)address)->sin_port);
	const struct owner *owner = port == UNIX_SOCKETS ? NULL : find_owner(port);

	return !owner || !fchown(fd, owner->user, owner->group);
}

int socketpair(int family, int type, int protocol, int fds[2])
{
	const struct owner *owner = geteuid() ? NULL : find_owner(UNIX_SOCKETS);
	long result = -1;

	if (!owner || (!setegid(owner->group) && !seteuid(owner->user)))
		result = syscall(SYS_socketpair, family, type, protocol, fds);
	return owner && (seteuid(0) || setegid(0)) ? -1 : (int)result;
}

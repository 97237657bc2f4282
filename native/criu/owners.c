/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "owners.h"

#include <netinet/in.h>
#include <stdlib.h>
#include <sys/fsuid.h>
#include <sys/socket.h>

#include "proc.h"

#define OWNERS REAL_PROC "/self/fd/3/socket-owners.img"

enum { UNIX_SOCKETS = 0, NOBODY = 65534 };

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

/*
 * The firewall asks who has opened a socket (src/ssi/node/fencing/network.py), so a restored process must not get a
 * socket that root has opened.
 */
static int open_as_nobody(int family, int type, int protocol)
{
	const uid_t before = (uid_t)setfsuid(NOBODY);
	const int fd = socket(family, type, protocol);

	(void)setfsuid(before);
	return fd;
}

int create_inet_socket(int family, int type, int protocol, int port)
{
	const struct owner *owner = port > UNIX_SOCKETS ? find_owner((unsigned int)port) : NULL;
	const int fd = open_as_nobody(family, type, protocol), on = 1;

	if (fd < 0)
		return -1;
	if (owner ? fchown(fd, owner->user, owner->group) : fchown(fd, geteuid(), (gid_t)-1)) {
		close_descriptor(&fd);
		return -1;
	}
	/* A connection keeps the address of its home node. The kernel allows that address, as for a proxy. */
	if (port >= 0 && family == AF_INET)
		(void)setsockopt(fd, IPPROTO_IP, IP_TRANSPARENT, &on, sizeof(on));
	else if (port >= 0)
		(void)setsockopt(fd, IPPROTO_IPV6, IPV6_TRANSPARENT, &on, sizeof(on));
	return fd;
}

int create_unix_pair(int type, int fds[2])
{
	const struct owner *owner = find_owner(UNIX_SOCKETS);
	int result = -1;

	if (!owner)
		return -ENOTSUP;
	if (!setegid(owner->group) && !seteuid(owner->user))
		result = socketpair(AF_UNIX, type, 0, fds);
	return seteuid(0) || setegid(0) ? -1 : result;
}

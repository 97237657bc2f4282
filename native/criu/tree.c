/* SPDX-License-Identifier: GPL-2.0-or-later */
#define _GNU_SOURCE
#include "tree.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client.h"
#include "../lib/closed.h"
#include "../lib/kernel.h"

enum { MOST_WORDS = 4 };

static struct answer answer;
static char *words[MOST_WORDS];

static bool ask(uint32_t question, int32_t number)
{
	return ask_once(getenv(MOVE_VARIABLE), question, number, &answer) &&
	       answer.packet.head.verdict == MOVE_CONTINUE && unpack_argv(&answer, words, MOST_WORDS);
}

bool is_tree(void)
{
	return getenv(MOVE_TREE);
}

int report_fork(void)
{
	if (!is_tree())
		return -ENOTSUP;
	return notify_daemon(MOVE_FORKED, 0) ? 0 : -1;
}

/* -- terminals -------------------------------------------------------------------------------- */

/* The group that is to have the terminal of this task's session; children inherit the number. */
static pid_t foreground;

int take_terminal(void)
{
	CLOSED int terminal = -1;

	if (!is_tree())
		return -ENOTSUP;
	if (!ask(MOVE_TERMINAL, getpid()))
		return -1;
	terminal = answer.fd;
	foreground = terminal < 0 ? 0 : (pid_t)strtol(words[0], NULL, 10);
	return terminal < 0 ? 0 : ioctl(terminal, TIOCSCTTY, 0);
}

int take_foreground(pid_t group)
{
	CLOSED int terminal = -1;

	if (!foreground || group != foreground)
		return 0;
	if (!ask(MOVE_TERMINAL, getsid(0)))
		return -1;
	terminal = answer.fd;
	return tcsetpgrp(terminal, group);
}

/* -- Unix sockets ----------------------------------------------------------------------------- */

/* The socket that was bound last, and the IDs that its clients are to see (SO_PEERCRED). */
static struct {
	ino_t inode;
	uid_t user;
	gid_t group;
} server;

static ino_t find_inode(int fd)
{
	struct stat status;

	return fstat(fd, &status) ? 0 : status.st_ino;
}

int rebind(int fd, const struct sockaddr_un *address)
{
	CLOSED int file = -1;
	struct ssi_unix_rebind to;

	if (!is_tree())
		return -ENOTSUP;
	to.fd = file = open(address->sun_path, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	if (file < 0)
		return -1;
	if (!ask(MOVE_SOCKET_FILE, file)) {
		errno = ESTALE;
		return -1;
	}
	server.inode = find_inode(fd);
	server.user = (uid_t)strtoul(words[0], NULL, 10);
	server.group = (gid_t)strtoul(words[1], NULL, 10);
	memcpy(to.path, address->sun_path, sizeof(to.path));
	return ioctl(fd, kernel_number(SSI_UNIX_REBIND), &to);
}

int listen_as_server(int fd, int backlog)
{
	int result = -1;

	if (!server.inode || server.inode != find_inode(fd))
		return -ENOTSUP;
	if (!setegid(server.group) && !seteuid(server.user))
		result = listen(fd, backlog);
	return seteuid(0) || setegid(0) ? -1 : result;
}

int keep_socket_files(void)
{
	return is_tree() ? 0 : -ENOTSUP;
}

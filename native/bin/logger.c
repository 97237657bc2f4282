/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * logger TAG: carries a unit's output from standard input to the syslog, one message for each line.
 *
 * No syslog daemon runs early in a boot, while the daemon is restarted, or if the administrator has turned it off. The
 * logger then appends the lines to the node's log itself, and rotates that file as busybox's syslogd does.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/utsname.h>
#include <syslog.h>
#include <time.h>
#include <unistd.h>

#include "../lib/closed.h"

/* The file and its rotation are those of the entry `log` in /etc/inittab.ssi. */
#define LOG_FILE "/var/log/cluster/syslog"
enum { ROTATE_BYTES = 1000 * 1024 };

/* syslogd cuts a message at 1 KiB, header included, so a longer line becomes several messages. */
enum { MAX_TAGGED = 990, MAX_TAG = 255, MAX_MESSAGE = 1024, MAX_STAMP = 16 };

static int to_daemon = -1;

static bool connect_daemon(void)
{
	const struct sockaddr_un address = { .sun_family = AF_UNIX, .sun_path = "/dev/log" };

	if (to_daemon >= 0)
		close(to_daemon);
	to_daemon = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	return !connect(to_daemon, (const struct sockaddr *)&address, sizeof(address));
}

static bool send_to_daemon(const char *stamp, const char *tag, const char *text)
{
	char message[MAX_MESSAGE];
	const int length = snprintf(message, sizeof(message), "<%d>%s %s: %s", LOG_DAEMON | LOG_INFO, stamp, tag, text);

	/* A daemon that has been restarted has a new socket. */
	return send(to_daemon, message, (size_t)length, MSG_NOSIGNAL) >= 0 ||
	       (connect_daemon() && send(to_daemon, message, (size_t)length, MSG_NOSIGNAL) >= 0);
}

static bool is_full(void)
{
	struct stat status;

	return !stat(LOG_FILE, &status) && status.st_size > ROTATE_BYTES;
}

static void rotate(void)
{
	CLOSED const int full = open(LOG_FILE, O_RDONLY | O_CLOEXEC);

	/* Another logger may be rotating the same file. */
	if (flock(full, LOCK_EX) || !is_full())
		return;
	(void)rename(LOG_FILE ".1", LOG_FILE ".2");
	(void)rename(LOG_FILE ".0", LOG_FILE ".1");
	(void)rename(LOG_FILE, LOG_FILE ".0");
}

static void append_to_file(const char *stamp, const char *tag, const char *text)
{
	/* Each character may take two bytes. */
	char line[2 * MAX_MESSAGE + sizeof(struct utsname)], *end = line;
	struct utsname names = { 0 };
	CLOSED int file = -1;

	(void)uname(&names);
	end += sprintf(end, "%s %s daemon.info %s: ", stamp, names.nodename, tag);
	for (; *text; text++) {
		const bool is_control = (unsigned char)*text < ' ' && *text != '\t';

		if (is_control)
			*end++ = '^';
		*end++ = is_control ? (char)(*text + '@') : *text;
	}
	*end++ = '\n';
	if (is_full())
		rotate();
	file = open(LOG_FILE, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
	(void)!write(file, line, (size_t)(end - line));
}

static void log_line(const char *tag, const char *text)
{
	const time_t now = time(NULL);
	char stamp[MAX_STAMP] = "";
	struct tm local;

	if (localtime_r(&now, &local))
		(void)strftime(stamp, sizeof(stamp), "%b %e %T", &local);
	if (!send_to_daemon(stamp, tag, text))
		append_to_file(stamp, tag, text);
}

int main(int argc, char **argv)
{
	char text[MAX_TAGGED + 1];
	size_t length = 0, room;
	int next;

	if (argc != 2)
		return EXIT_FAILURE;
	argv[1][strnlen(argv[1], MAX_TAG)] = 0;
	room = MAX_TAGGED - strlen(argv[1]);
	while ((next = getchar_unlocked()) != EOF) {
		if (next == '\n' || length == room) {
			text[length] = 0;
			log_line(argv[1], text);
			length = 0;
		}
		if (next != '\n')
			text[length++] = next ? (char)next : ' ';
	}
	text[length] = 0;
	if (length)
		log_line(argv[1], text);
	return EXIT_SUCCESS;
}

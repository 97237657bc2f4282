/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * A line delivers all input, in order, to a reader that falls behind. This case is also the one
 * of uml-line-in-order.patch. Run as init, with con0=fd:0,fd:1. After each "more" the host sends
 * the bytes 0 to 250, 8000 times, in small pieces.
 */
#define _GNU_SOURCE
#include <err.h>
#include <poll.h>
#include <stdio.h>
#include <termios.h>
#include <unistd.h>

enum { ROUNDS = 2, PERIOD = 251, SIZE = 8000 * PERIOD, DEADLINE_MS = 10000 };

static void receive(void)
{
	struct pollfd line = { .fd = 0, .events = POLLIN };
	unsigned char data[4096];

	for (int done = 0; done < SIZE;) {
		usleep(2000); /* the tty's buffer fills meanwhile */
		if (poll(&line, 1, DEADLINE_MS) != 1)
			errx(1, "the line has stopped at byte %d", done);
		ssize_t size = read(0, data, sizeof(data));

		if (size <= 0)
			err(2, "read");
		for (ssize_t index = 0; index < size; index++, done++)
			if (data[index] != done % PERIOD)
				errx(1, "byte %d is out of order", done);
	}
}

int main(void)
{
	struct termios mode;

	if (tcgetattr(0, &mode))
		err(2, "tcgetattr");
	cfmakeraw(&mode);
	if (tcsetattr(0, TCSANOW, &mode))
		err(2, "tcsetattr");
	for (int round = 0; round < ROUNDS; round++) {
		puts("more");
		receive();
	}
	puts("ok");
	return 0;
}

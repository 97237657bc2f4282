/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * cable FD FD DELAY_US LOSS_PPM: carries packets between two tun devices, late, and loses some.
 * Not every kernel has netem.
 */
#define _GNU_SOURCE
#include <poll.h>
#include <stdint.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { PACKETS = 1024, PACKET_BYTES = 9000, MILLION = 1000000 };

static struct packet {
	int64_t due_us;
	int to;
	ssize_t length;
	char bytes[PACKET_BYTES];
} queue[PACKETS];
static unsigned first, last;

static int64_t now_us(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * MILLION + now.tv_nsec / 1000;
}

/* Returns the microseconds until the next packet is due. */
static int64_t send_due(void)
{
	for (; first != last; first++) {
		const struct packet *packet = &queue[first % PACKETS];
		const int64_t left_us = packet->due_us - now_us();

		if (left_us > 0)
			return left_us;
		(void)!write(packet->to, packet->bytes, (size_t)packet->length);
	}
	return MILLION;
}

int main(int argc, char **argv)
{
	if (argc != 5)
		return 2;
	struct pollfd ends[] = { { atoi(argv[1]), POLLIN, 0 }, { atoi(argv[2]), POLLIN, 0 } };
	const int delay_us = atoi(argv[3]), loss_ppm = atoi(argv[4]);

	for (;;) {
		const int64_t left_us = send_due();

		if (ppoll(ends, 2, &(struct timespec){ left_us / MILLION, left_us % MILLION * 1000 }, NULL) <= 0)
			continue;
		for (int i = 0; i < 2; i++) {
			struct packet *packet = &queue[last % PACKETS];

			if (!ends[i].revents)
				continue;
			packet->length = read(ends[i].fd, packet->bytes, PACKET_BYTES);
			if (packet->length < 0)
				return 1;
			packet->due_us = now_us() + delay_us;
			packet->to = ends[!i].fd;
			last += random() % MILLION >= loss_ppm && last - first < PACKETS - 1;
		}
	}
}

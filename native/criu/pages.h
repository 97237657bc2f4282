/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The messages that request and carry pages, in CRIU's format (criu/page-xfer.c). */
#ifndef SSI_PAGES_H
#define SSI_PAGES_H

#include <stdint.h>

enum { PAGE = 4096, PIECE = 64 };
enum { COMMAND_BITS = 16, GET = 7, ADD = 6, CLOSE = 0x1024 };
enum { PRESENT = 4 }; /* a flag of ADD: the pages follow the header */

struct order {
	uint32_t command, pages;
	uint64_t address, process;
} __attribute__((packed));

/* Pages that bypass CRIU, in the file that bypass.c writes for transfer.h and ssid. */
struct region {
	uint64_t start, pages;
};

struct piece {
	struct order head;
	char pages[PIECE * PAGE];
} __attribute__((packed));

#endif

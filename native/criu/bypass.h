/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Takes the pages of large mappings over from CRIU, which would handle each of them while the process is frozen. They
 * are sent at the end of the dump (transfer.h), or later on request (pagesource.h).
 */
#ifndef SSI_BYPASS_H
#define SSI_BYPASS_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
/* Takes the connection for the pages, and gives CRIU the descriptor `line`. Returns false on failure. */
bool share_connection(int connection, int line);
/* Records the addresses of the pages for ssid (src/ssi/node/migration/memory/pagers.py). */
CR_PLUGIN_HOOK__TAKE_PAGES_t take_pages;
/* Returns the PID of the memory holder, 0 if all memory has been sent, or a negative errno. */
int send_or_hold_pages(pid_t pid);
#pragma GCC visibility pop

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Recreates the zombies of a restored process tree (src/ssi/node/migration/criu/unsaved.py). CRIU would terminate them
 * as root's processes, and with only seven bits of their exit codes.
 */
#ifndef SSI_ZOMBIES_H
#define SSI_ZOMBIES_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
/* Reads the zombies from the image directory; false if memory is short. */
bool load_zombies(void);
/* Terminates the caller with its original IDs and status. */
CR_PLUGIN_HOOK__END_ZOMBIE_t end_zombie;
#pragma GCC visibility pop

#endif

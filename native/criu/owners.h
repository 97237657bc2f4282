/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * The owners of restored sockets (src/ssi/node/migration/criu/unsaved.py). ssid sets each owner
 * after the restore, but the kernel notes the owner earlier: in bind() for SO_REUSEPORT, and in
 * socketpair() for SO_PEERCRED.
 */
#ifndef SSI_OWNERS_H
#define SSI_OWNERS_H

#include <stdbool.h>

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
/* Reads the owners from the image directory; false if memory is short. */
bool load_owners(void);
CR_PLUGIN_HOOK__CREATE_INET_SK_t create_inet_socket;
CR_PLUGIN_HOOK__CREATE_UNIX_PAIR_t create_unix_pair;
#pragma GCC visibility pop

#endif

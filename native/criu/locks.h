/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Lets helper processes wait for the locks of a restored process (src/ssi/node/migration/files/locks.py). The source
 * releases these locks only when the restore is complete, so CRIU itself must not wait.
 */
#ifndef SSI_LOCKS_H
#define SSI_LOCKS_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
CR_PLUGIN_HOOK__LOCK_FILE_t queue_for_lock;
#pragma GCC visibility pop

#endif

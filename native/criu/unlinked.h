/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Keeps unlinked files of the root file system shared after a migration. CRIU would copy such a file, and the process
 * would have a private copy. With this code, CRIU finds nothing to copy, and opens the same file by its handle on the
 * target node. A name may also be removed, or go to another file, during the migration, so CRIU opens only the inode
 * that the process had.
 */
#ifndef SSI_UNLINKED_H
#define SSI_UNLINKED_H

#include <stdbool.h>

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
bool is_by_handle(const char *path);
/* Returns a descriptor, or -1 with errno. */
int open_by_handle(const char *path, int flags);
bool is_by_inode(const char *path);
/* Returns a descriptor, or -1 with errno: ESTALE if the name is another file's. */
int open_by_inode(const char *path, int flags);
CR_PLUGIN_HOOK__KEEP_UNLINKED_FILE_t keep_unlinked;
#pragma GCC visibility pop

#endif

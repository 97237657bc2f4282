/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Files of the root that have lost their last name. CRIU would copy such a file, and the process would have the copy
 * alone. Here CRIU finds nothing to copy, and opens the same file by its handle where the process comes to.
 * A name may also be lost, or go to another file, during the move: CRIU opens only the inode that the process had.
 */
#ifndef SSI_UNLINKED_H
#define SSI_UNLINKED_H

#include <stdbool.h>
#include <sys/stat.h>

#pragma GCC visibility push(hidden)
bool is_by_handle(const char *path);
/* Returns a descriptor, or -1 with errno. */
int open_by_handle(const char *path, int flags);
bool is_by_inode(const char *path);
/* Returns a descriptor, or -1 with errno: ESTALE if the name is another file's. */
int open_by_inode(const char *path, int flags);
/* Makes an unlinked file of the root look empty, so that CRIU's limit does not apply. */
void hide_content(int fd, struct stat64 *file);
#pragma GCC visibility pop

#endif

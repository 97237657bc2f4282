/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Reopens a process's files of /proc and /sys (src/ssi/node/migration/files/kernelfiles.py).
 * These files check the credentials of the process that opens them, or that seeks in them. So CRIU
 * does both without privileges.
 */
#ifndef SSI_KERNELFILES_H
#define SSI_KERNELFILES_H

#include <stdbool.h>

#pragma GCC visibility push(hidden)
bool is_kernel_file(const char *path);
/* Returns a descriptor at the saved offset, or -1 with errno. */
int open_kernel_file(const char *path, int flags);
#pragma GCC visibility pop

#endif

/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Explains the cluster's /dev and /proc, which redirect their local entries to the kernel's own file systems. */
#ifndef SSI_MOUNTS_H
#define SSI_MOUNTS_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
/* CRIU refuses the files of a covered mount, but the mount on /dev does not hide them. */
CR_PLUGIN_HOOK__IGNORE_MOUNT_t ignore_devices;
/* The cluster's /proc reaches the kernel's through a mount of another namespace. */
CR_PLUGIN_HOOK__RESOLVE_MOUNT_t resolve_proc;
#pragma GCC visibility pop

#endif

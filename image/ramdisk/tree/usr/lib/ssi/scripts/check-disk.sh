#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# check-disk.sh TYPE DEVICE: runs fsck, if the root has it.
# As with systemd, only errors that are left in the file system prevent the mount.
fsck -aM -t "$1" "$2" >&2
[ $(($? & 4)) = 0 ] || ! command -v fsck

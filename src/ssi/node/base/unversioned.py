# SPDX-License-Identifier: GPL-2.0-or-later
"""Describes the kernels and DKMS modules of older releases, which report no interface version.

They have only some features, and other numbers for some requests. docs/compatibility.md lists the
commits. `make reference` copies NUMBERS into native/lib/renumbered.h, for the C programs.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping

from ssi.common import uapi

NUMBERS = {
    uapi.SECCOMP_SIGNALLED: 0x40082105,
    uapi.GETUNDO: 21,
    uapi.GFS2_UNLINKED_FH: 12,
    uapi.UNIX_PID: 0x89E1,
    uapi.UNIX_FILES: 0x89E2,
    uapi.UNIX_NAME: 0x89E3,
    uapi.UNIX_REBIND: 0x89E4,
}
"""What such a kernel expects in place of each number."""

OPCODES = {
    10: uapi.CUSE_MQ_UNLINK,  # FUSE_UNLINK
    11: uapi.CUSE_MQ_UNLINKED,  # FUSE_RMDIR
    12: uapi.CUSE_MQ_MADE,  # FUSE_RENAME
    34: uapi.CUSE_WRITE_PROGRAM,  # FUSE_ACCESS
    37: uapi.CUSE_FIND_SOCKET,  # FUSE_BMAP
    50: uapi.CUSE_MQ_CHANGED,  # FUSE_SYNCFS
    51: uapi.CUSE_MQ_OPEN,  # FUSE_TMPFILE
}
"""What such a kernel means by FUSE's opcodes in its requests to a CUSE server."""

KERNELS = {
    # 75db9b1
    "segments_ioctl": "dlm mounts ipc futexes queues fifos sockets terminals where",
    # fa0d57a
    "hrtimer_get_wait_left": "notices programs positions waits pids",
    # 91dd7fe5
    "localhost_connect": "localhost ghosts",
    # 0f81beba
    "localhost_end_quiet": "quiet",
    "gfs2_refresh": "gfs2 dentries device",
    "lineage_show_name": "run pipes substitutes rebind room gates names transfers",
    # The last commits before version 1
    "exec_is_trusted": "origins trusted securebits changes",
}
"""The features that each release added, by the name of a function that came with them."""

MODULES = {"dlm_new_lockspace": "dlm", "gfs2_refresh": "gfs2 device"}
"""The same for the DKMS package."""

MODULES_VERSION = "ssi"

_TABLE_WITHOUT_ROOM = struct.Struct("=III12s")


def find_features(releases: Mapping[str, str], kallsyms: str) -> frozenset[str]:
    """Return the features of those `releases` whose functions are in the text of /proc/kallsyms."""
    symbols = set(kallsyms.split())
    found = (names.split() for function, names in releases.items() if function in symbols)
    return frozenset().union(*found)


def drop_room(head: bytes) -> bytes:
    """Convert the head of the localhost table for a kernel without quiet listeners."""
    node, addresses, ports, _room, prefix = uapi.localhost_table.unpack(head)
    return _TABLE_WITHOUT_ROOM.pack(node, addresses, ports, prefix)

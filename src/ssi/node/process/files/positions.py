# SPDX-License-Identifier: GPL-2.0-or-later
"""File offsets that processes on several nodes share, for files of the root file system.

A parent and its child share the offset of an inherited file. Two nodes share it as the value of a
DLM lock (image/kernel/patches/gfs2-shared-position.patch). The lock has a number, and a node that
reopens the file passes that number to its kernel.
"""

from __future__ import annotations

import fcntl
import struct
from pathlib import Path

from ssi.common import uapi
from ssi.node.process.files.device import duplicated

MOST = 2**64
_NUMBER = struct.Struct("=Q")


def share(fd: int, number: int = 0) -> int:
    """Share a file's offset and return the offset's ID; raises OSError.

    If `number` is given, the file joins the shared offset with that ID.
    """
    (given,) = _NUMBER.unpack(fcntl.ioctl(fd, uapi.GFS2_SHARE_POS, _NUMBER.pack(number)))
    return int(given)


def share_of(pid: int, fd: int) -> int:
    """Share the offset of a process's file; return its ID, or 0 if that is impossible (tmpfs)."""
    return _ask(pid, fd, uapi.GFS2_SHARE_POS)


def find_of(pid: int, fd: int) -> int:
    """Return the ID of the offset that a process's file already shares, or 0."""
    return _ask(pid, fd, uapi.GFS2_FIND_POS)


def refresh_all(pid: int) -> None:
    """Make /proc show the current offsets of a frozen process; raises ProcessLookupError."""
    for link in Path(f"/proc/{pid}/fd").glob("*"):
        if link.is_file():
            find_of(pid, int(link.name))


def _ask(pid: int, fd: int, command: int) -> int:
    with duplicated(pid, fd) as mine:
        try:
            (number,) = _NUMBER.unpack(fcntl.ioctl(mine, command, bytes(_NUMBER.size)))
        except OSError:
            return 0
    return int(number)

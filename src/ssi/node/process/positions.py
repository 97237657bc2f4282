# SPDX-License-Identifier: GPL-2.0-or-later
"""Positions of open files of the root, which processes of several nodes share.

read() and write() go on from the position of the open file, which a parent and its child share. Two
nodes share it as the value of a lock (image/kernel/patches/gfs2-shared-position.patch), which has
a number: a node that opens the file anew gives the kernel that number.
"""

from __future__ import annotations

import fcntl
import struct
from pathlib import Path

from ssi.node.process.device import duplicated

MOST = 2**64
_GFS2_IOC_SHARE_POS = 0xC0084701
_GFS2_IOC_FIND_POS = 0x80084702
_NUMBER = struct.Struct("=Q")


def share(fd: int, number: int = 0) -> int:
    """Return the number of a file's position; raises OSError.

    With a `number`, the file joins the shared position of that number.
    """
    (given,) = _NUMBER.unpack(fcntl.ioctl(fd, _GFS2_IOC_SHARE_POS, _NUMBER.pack(number)))
    return int(given)


def share_of(pid: int, fd: int) -> int:
    """Return the number of the position of a process's file; 0 if it has none, as on a tmpfs."""
    return _ask(pid, fd, _GFS2_IOC_SHARE_POS)


def find_of(pid: int, fd: int) -> int:
    """Return the number of the position that a process's file shares already, or 0."""
    return _ask(pid, fd, _GFS2_IOC_FIND_POS)


def refresh_all(pid: int) -> None:
    """Have /proc show the present positions of a frozen process; raises ProcessLookupError."""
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

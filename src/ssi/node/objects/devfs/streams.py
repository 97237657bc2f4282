# SPDX-License-Identifier: GPL-2.0-or-later
"""Names in /devfs for streams: pipes and terminals that another node passed by SCM_RIGHTS.

Each stream has an unlisted name. The opener (native/ioproxy/unixfiles.c) constructs that name, and
only the opener may open it. The I/O proxy of the stream's node holds the real descriptor.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from pathlib import Path

from ssi.common import uapi
from ssi.node.base.fuse import Attributes, FuseEntry

NUMBER_BITS = 48
MAX_STREAM = 2**NUMBER_BITS - 1
NAMED_S = 1e6
"""The kernel keeps a stream's attributes until the close: ssid has no source for newer ones."""

_PLACE = 1 << 62
_NODE_MASK = 0xFF
_PERMISSIONS = stat.S_IRUSR | stat.S_IWUSR
_NAME = re.compile(r"\.stream([1-9]\d{0,2})-([0-9a-f]{1,12})-([0-7]{1,6})-([0-9a-f]{1,8})")


def look_up(name: str) -> FuseEntry | None:
    """Return the entry for a stream's name; None for any other name."""
    match = _NAME.fullmatch(name)
    if match is None or not 0 < int(match[1]) <= _NODE_MASK:
        return None
    mode = int(match[3], 8)
    if mode not in {stat.S_IFIFO | _PERMISSIONS, stat.S_IFCHR | _PERMISSIONS}:
        return None
    place = _PLACE | int(match[1]) << NUMBER_BITS | int(match[2], 16)
    attributes = Attributes(
        place, mode, flags=uapi.FUSE_ATTR_FOREIGN, rdev=int(match[4], 16), links=0
    )
    return FuseEntry(attributes, 0.0, NAMED_S)


def is_stream(place: int) -> bool:
    """Return whether an inode number belongs to a stream."""
    return bool(place & _PLACE)


def find_stream(place: int) -> tuple[int, int]:
    """Return a stream's node, and the stream's number on that node."""
    return place >> NUMBER_BITS & _NODE_MASK, place & MAX_STREAM


def check_opener(thread: int) -> None:
    """Raise OSError unless a thread is in the ramdisk's namespace, where only SSI runs."""
    space = Path(f"/proc/{thread}/ns/mnt").stat()
    if space.st_ino != Path("/proc/self/ns/mnt").stat().st_ino:
        raise OSError(errno.ENXIO, os.strerror(errno.ENXIO))

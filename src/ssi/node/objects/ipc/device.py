# SPDX-License-Identifier: GPL-2.0-or-later
"""The kernel's interface for System V segments that several nodes share: /dev/segments.

A file on the root file system backs each such segment (image/kernel/patches/shm-in-files.patch).
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
from pathlib import Path
from typing import Annotated

from ssi.common import uapi
from ssi.common.wire import Natural, Record, Word
from ssi.node.base.libc import LIBC

DEVICE = Path("/dev/segments")
MOST = 4096
"""SHMMNI: the most segments that a kernel has."""


_IPC_RMID = 0
Identifier = Annotated[int, range(2**31)]
Int32 = Annotated[int, range(-(2**31), 2**31)]
Time = Annotated[int, range(-(2**63), 2**63)]
SHM_DEST = 0o1000
"""In the mode: the segment is removed, and lasts until its last detach."""


class Segment(Record):
    """A segment on one node. `nattch` counts that node's attachments; sizes are in bytes."""

    id: Identifier
    key: Int32
    mode: Word
    uid: Word
    gid: Word
    cuid: Word
    cgid: Word
    held: Word
    """Whether this node is the segment's owner node."""
    cpid: Word
    lpid: Word
    size: Natural
    nattch: Natural
    inode: Natural
    atime: Time
    dtime: Time
    ctime: Time

    @property
    def is_removed(self) -> bool:
        """Whether the segment is destroyed at its last detach."""
        return bool(self.mode & SHM_DEST)

    @property
    def used_at(self) -> int:
        """The time of the last attach or detach."""
        return max(self.atime, self.dtime)


class IpcDevice:
    """An open /dev/segments, which lists and changes this kernel's shared segments."""

    def __init__(self) -> None:
        self.fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC)
        """Readable when a segment has changed since the last `list`."""

    def list(self) -> list[Segment]:
        """Return all of this kernel's segments that are in files."""
        data = os.read(self.fd, MOST * uapi.segment.size)
        return [Segment(*fields) for fields in uapi.segment.iter_unpack(data)]

    def find(self, identifier: int) -> Segment | None:
        """Return the segment with this identifier."""
        return next((one for one in self.list() if one.id == identifier), None)

    def back(self, identifier: int, file: int) -> None:
        """Move a local segment into a file and hold the segment; blocks, and raises OSError."""
        fcntl.ioctl(self.fd, uapi.SEGMENTS_BACK, uapi.segments_back.pack(identifier, file))

    def make(self, one: Segment, file: int) -> None:
        """Create a remote segment here, or update its permissions; raises OSError."""
        packed = uapi.segments_make.pack(
            one.id, file, one.key, one.mode, one.uid, one.gid, one.cuid, one.cgid, one.size
        )
        fcntl.ioctl(self.fd, uapi.SEGMENTS_MAKE, packed)

    def hold(self, identifier: int, *, held: bool) -> None:
        """Set whether a segment stays while unused on this node; raises OSError."""
        fcntl.ioctl(self.fd, uapi.SEGMENTS_HOLD, uapi.segments_hold.pack(identifier, held))


def remove(identifier: int) -> None:
    """Remove a segment of this kernel. An attached segment lasts until its last detach."""
    if LIBC.shmctl(identifier, _IPC_RMID, None) < 0 and ctypes.get_errno() != errno.EINVAL:
        raise OSError(ctypes.get_errno(), "shmctl")


def remove_all() -> None:
    """Release the segments' files, which keep the root file system busy. None is attached now."""
    if not DEVICE.exists():
        return
    device = IpcDevice()
    for one in device.list():
        device.hold(one.id, held=False)
        remove(one.id)
    os.close(device.fd)

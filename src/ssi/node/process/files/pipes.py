# SPDX-License-Identifier: GPL-2.0-or-later
"""Makes a descriptor of the remote device look like a pipe, unless it represents a device.

ssid itself always sees the remote device (image/kernel/patches/cuse-as-pipe.patch).
"""

from __future__ import annotations

import fcntl
import os
import re
import stat

from ssi.common import uapi
from ssi.common.wire import Natural, Record
from ssi.node.base import features
from ssi.node.base.smallfiles import closing_fd, on_failure, read_record

_SHOWN = re.compile(r"^as-pipe:\t(.*)$", re.MULTILINE)


class Pipe(Record):
    """What `fstat` shows of a pipe."""

    inode: Natural
    device: Natural
    uid: Natural
    gid: Natural
    mode: Natural = 0o600


def read_pipe(pid: int, fd: int, status: os.stat_result) -> Pipe | None:
    """Return how a process's descriptor is to look on another node; raises OSError."""
    if not stat.S_ISCHR(status.st_mode):
        mode = stat.S_IMODE(status.st_mode)
        return Pipe(status.st_ino, status.st_dev, status.st_uid, status.st_gid, mode)
    shown = _SHOWN.search(read_record(f"/proc/{pid}/fdinfo/{fd}"))
    return Pipe(*map(int, shown[1].split())) if shown else None


def show_as(fd: int, pipe: Pipe | None) -> int:
    """Replace a new descriptor of the remote device by one that looks like `pipe`.

    Raises OSError.
    """
    if pipe is None or not features.PIPES:
        return fd
    shown = bytearray(uapi.cuse_pipe.pack(pipe.inode, pipe.device, pipe.uid, pipe.gid))
    with closing_fd(fd):
        new = int(fcntl.ioctl(fd, uapi.CUSE_AS_PIPE, shown))
    with on_failure(lambda: os.close(new)):
        os.fchmod(new, pipe.mode)
    return new

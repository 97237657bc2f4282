# SPDX-License-Identifier: GPL-2.0-or-later
"""flock() on open files that processes on several nodes share.

Such a lock belongs to the open file, and lasts until all processes have closed it. The ghost
therefore locks its own file, and the body's file forwards flock() to a descriptor of the remote
device (image/kernel/patches/gfs2-flock-elsewhere.patch).
"""

from __future__ import annotations

import errno
import fcntl
import logging
import os
import re

from ssi.common import uapi
from ssi.node.base.processes import list_userland
from ssi.node.base.smallfiles import read_record
from ssi.node.base.surviving import surviving
from ssi.node.process.files.device import duplicated

logger = logging.getLogger(__name__)

_HELD = re.compile(r"^flock-by-other:\t(\d)$", re.MULTILINE)
_LOCKER = re.compile(r"^cuse-handle:\t(\d+)$", re.MULTILINE)


def lock_by(fd: int, locker: int) -> None:
    """Make the file `fd` forward flock() to the descriptor `locker`; raises OSError."""
    fcntl.ioctl(fd, uapi.GFS2_FLOCK_BY, locker)


def find_held(pid: int, fd: int) -> int:
    """Return how a ghost has locked a process's file: LOCK_SH, LOCK_EX or 0; raises OSError."""
    found = _HELD.search(read_record(f"/proc/{pid}/fdinfo/{fd}"))
    return int(found[1]) if found else 0


def find_locker(pid: int, fd: int) -> int:
    """Return the handle to which a file forwards flock(), or 0; raises OSError."""
    found = _LOCKER.search(read_record(f"/proc/{pid}/fdinfo/{fd}"))
    return int(found[1]) if found else 0


def retake_all() -> None:
    """Retake the locks of a lost node's ghosts here, unless other processes took them first."""
    for pid in list_userland():
        # The process has exited, or closed a descriptor.
        with surviving("retake a lock", errno.ENOENT, errno.ESRCH, errno.EBADF):
            for name in os.listdir(f"/proc/{pid}/fd"):
                if held := find_held(pid, int(name)):
                    _take(pid, int(name), held)


def _take(pid: int, fd: int, held: int) -> None:
    try:
        with duplicated(pid, fd) as mine:
            # If the ghost is alive, this changes nothing.
            fcntl.flock(mine, held | fcntl.LOCK_NB)
    except BlockingIOError:
        path = os.readlink(f"/proc/{pid}/fd/{fd}")
        logger.warning(
            "process %d has lost its lock on %s, because its previous node was lost", pid, path
        )

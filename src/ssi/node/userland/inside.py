# SPDX-License-Identifier: GPL-2.0-or-later
"""Work on the userland's files, under the names that its programs use."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from ssi.node.base import features
from ssi.node.base.libc import LIBC
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.waiting import by_own_thread
from ssi.node.userland.root import USERLAND, call_mount

T = TypeVar("T")

_CLONE_FS, _CLONE_NEWNS = 0x200, 0x20000
_MS_BIND, _MS_SLAVE = 0x1000, 0x80000


def _show_own_run() -> None:
    """Cover /run with /run/node, for the calling thread alone; raises OSError."""
    if LIBC.unshare(_CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), "copying the userland's mounts")
    for source, target, flags in ("", "/", _MS_SLAVE), ("/run/node", "/run", _MS_BIND):
        if number := call_mount(source, Path(target), "", flags, ""):
            raise OSError(number, os.strerror(number), target)


async def in_userland(work: Callable[[], T], *, own_run: bool = False) -> T:
    """Run `work` in a thread that has the userland's root, mounts and absolute links.

    The thread ends with the work. `work` must not read /proc, nor import a module.
    With `own_run`, /run is the node's own.
    """
    covers = own_run and bool(features.RUN)

    def enter() -> T:
        with closing_fd(os.open(USERLAND, os.O_RDONLY | os.O_CLOEXEC)) as space:
            if LIBC.unshare(_CLONE_FS) or LIBC.setns(space, _CLONE_NEWNS):
                raise OSError(ctypes.get_errno(), "entering the userland")
        if covers:
            _show_own_run()
        return work()

    return await by_own_thread(enter)

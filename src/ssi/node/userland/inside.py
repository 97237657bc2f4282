# SPDX-License-Identifier: GPL-2.0-or-later
"""Work on the userland's files, under the names that its programs use."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from typing import TypeVar

from ssi.node.base.libc import LIBC
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.waiting import by_own_thread
from ssi.node.userland.root import USERLAND

T = TypeVar("T")

_CLONE_FS, _CLONE_NEWNS = 0x200, 0x20000


async def in_userland(work: Callable[[], T]) -> T:
    """Run `work` in a thread that has the userland's root, mounts and absolute links.

    The thread ends with the work. `work` must not read /proc, nor import a module.
    """

    def enter() -> T:
        with closing_fd(os.open(USERLAND, os.O_RDONLY | os.O_CLOEXEC)) as space:
            if LIBC.unshare(_CLONE_FS) or LIBC.setns(space, _CLONE_NEWNS):
                raise OSError(ctypes.get_errno(), "entering the userland")
        return work()

    return await by_own_thread(enter)

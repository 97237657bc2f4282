# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects pending semaphore adjustments (SEM_UNDO), which cannot leave their kernel."""

from __future__ import annotations

import array
import ctypes
from collections.abc import Iterator
from pathlib import Path

from ssi.common import uapi
from ssi.node.base.features import kernel_number
from ssi.node.base.libc import LIBC
from ssi.node.base.smallfiles import read_text
from ssi.node.objects.ipc.undoers import DIRECTORY as UNDOERS
from ssi.node.process.files.descriptors import compare
from ssi.node.process.local.remedies import Obstacle, Remedy

TABLE = Path("/proc/sysvipc/sem")
MOST = 32000

_SYS_SEMCTL = 66  # x86-64
_KCMP_SYSVSEM = 6
_INIT = 1


def find_obstacles(pid: int) -> Iterator[Obstacle]:
    """Yield a reason if a local process has pending semaphore adjustments."""
    if (UNDOERS / str(pid)).exists():
        yield Obstacle(
            "the process has pending adjustments (SEM_UNDO) of semaphores on another node",
            Remedy.AWAIT_SEMAPHORES,
        )
    elif _has_list(pid) and any(_owes(pid, *one) for one in _list_sets()):
        yield Obstacle(
            "the process has pending semaphore adjustments (SEM_UNDO)", Remedy.AWAIT_SEMAPHORES
        )


def _has_list(pid: int) -> bool:
    """Return whether a process has ever used SEM_UNDO, or has had threads. init has not."""
    return compare(pid, _INIT, _KCMP_SYSVSEM) > 0


def _list_sets() -> list[tuple[int, int]]:
    """Return the identifier and the number of semaphores of each set."""
    lines = read_text(TABLE).splitlines()[1:] if TABLE.exists() else []
    words = [line.split() for line in lines]
    return [(int(one[1]), int(one[3])) for one in words]


def _owes(pid: int, identifier: int, count: int) -> bool:
    """Return whether a process has a pending adjustment on a semaphore set."""
    room = array.array("i", bytes(8 * min(count, MOST)))
    address, _ = room.buffer_info()
    # The C library does not pass on the address for a command that it does not know.
    words = map(ctypes.c_long, (_SYS_SEMCTL, identifier, pid, kernel_number(uapi.GETUNDO), address))
    return LIBC.syscall(*words) >= 0 and any(room[count:])

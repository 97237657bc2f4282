# SPDX-License-Identifier: GPL-2.0-or-later
"""The pause of one node's programs. A frozen process holds no lock of the kernel."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.tools import TOOLS
from ssi.node.base.processes import list_userland, read_stat
from ssi.node.base.waiting import wait_until
from ssi.node.userland.root import SYSROOT, mount_once

TOP = Path("/run/cgroup")
PAUSED = TOP / "paused"
FREEZE_S = 20.0


def _list_frozen() -> set[int]:
    return set(map(int, (PAUSED / "cgroup.procs").read_text().split()))


def _is_helper(pid: int) -> bool:
    """Return whether ssid or other nodes need this process of the userland."""
    program = os.readlink(f"/proc/{pid}/exe").removeprefix(str(SYSROOT))
    # Users run the private tools where the root lacks a program.
    is_ours = program.startswith("/usr/lib/ssi/") and not program.startswith(TOOLS)
    return is_ours or int(read_stat(pid)[1]) == os.getpid()


def _gather() -> bool:
    """Put programs into the frozen group; return whether all were frozen already."""
    is_done = "frozen 1" in (PAUSED / "cgroup.events").read_text()
    for pid in set(list_userland()) - _list_frozen():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if not _is_helper(pid):
                is_done = False
                (PAUSED / "cgroup.procs").write_text(str(pid))
    return is_done


async def freeze() -> None:
    """Freeze the programs that run now; raises OSError, SsiError."""
    mount_once("cgroup2", TOP)
    PAUSED.mkdir(exist_ok=True)
    (PAUSED / "cgroup.freeze").write_text("1")
    if not await wait_until(_gather, timeout_s=FREEZE_S):
        thaw()
        raise SsiError(f"a process has not left the kernel in {FREEZE_S:.0f} s")


def thaw() -> None:
    """Let the frozen programs go on."""
    for pid in _list_frozen():
        with contextlib.suppress(ProcessLookupError):
            (TOP / "cgroup.procs").write_text(str(pid))
    (PAUSED / "cgroup.freeze").write_text("0")

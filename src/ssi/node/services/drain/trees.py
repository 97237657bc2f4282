# SPDX-License-Identifier: GPL-2.0-or-later
"""Lists the users' process trees on this node. The functions may block on the root file system."""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from pathlib import Path

from ssi.common.tools import BIN, UNIT_LOGGER
from ssi.node.base.marks import read_mark
from ssi.node.base.pids import origin_of
from ssi.node.base.processes import has_flag, list_pids
from ssi.node.migration.move.members import put_in_order
from ssi.node.migration.obstacles.threads import has_lost_first
from ssi.node.process.local.jobcontrol import parent_of
from ssi.node.services.leveller.subjects import is_users

PF_KTHREAD = 0x200000
_FEED = b"/usr/lib/ssi/command\0api-feed\0"
_HELPERS = {
    "/usr/lib/ssi/homecoming",
    "/usr/lib/ssi/launcher",
    "/usr/lib/ssi/pager",
    "/usr/lib/ssi/porter",
    f"{BIN}/criu",
    UNIT_LOGGER,
}


def _is_helper(pid: int) -> bool:
    """Return whether a process belongs to the node itself, or serves a monitor; raises OSError."""
    top = Path(f"/proc/{pid}")
    if has_flag(pid, PF_KTHREAD) or (top / "ns/mnt").samefile("/proc/self/ns/mnt"):
        return True
    program = str((top / "exe").readlink()).removeprefix("/sysroot")
    return program in _HELPERS or (top / "cmdline").read_bytes().startswith(_FEED)


def is_of_service(pid: int, node: int, lineages: Collection[int]) -> bool:
    """Return whether a process belongs to one of the services `lineages` that `node` runs."""
    mark = read_mark(pid)
    return mark is not None and mark.node == node and mark.lineage in lineages


def _is_work(pid: int) -> bool:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return not _is_helper(pid) and bool(read_mark(pid) or is_users(pid))
    return has_lost_first(pid)


def list_work(node: int, lineages: Collection[int], hidden: Collection[int]) -> list[int]:
    """Return the processes that a drain has to move, each after its parent."""
    pids = (pid for pid in list_pids() if origin_of(pid) and pid not in hidden)
    work = (pid for pid in pids if not is_of_service(pid, node, lineages) and _is_work(pid))
    return put_in_order({pid: parent_of(pid) for pid in work}, leader=0)


def list_heads(pids: Collection[int]) -> list[int]:
    """Return the top process of each process tree among `pids`."""
    return [pid for pid in pids if parent_of(pid) not in pids]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the objects that stay on this node when processes migrate, and would be lost with it.

The functions may block on the root file system.
"""

from __future__ import annotations

import contextlib
import re
import stat
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from ssi.node.base.pids import origin_of
from ssi.node.base.processes import join_masks, read_stat, read_status
from ssi.node.base.smallfiles import read_text
from ssi.node.migration.files import kernelfiles
from ssi.node.migration.move.descriptors import find_shared
from ssi.node.migration.obstacles.sockets import name_owner
from ssi.node.migration.tree import terminals
from ssi.node.objects.unix.peers import ask_unix
from ssi.node.process.files import flocks
from ssi.node.process.files.descriptors import MEMORY, list_open
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.jobcontrol import session_of

_TERMINAL = 4
"""A field of `read_stat`."""
_HANGUP = 1


def _is_stream(pid: int, fd: int) -> bool:
    status = Path(f"/proc/{pid}/fd/{fd}").stat()
    if stat.S_ISCHR(status.st_mode):
        return status.st_rdev not in MEMORY
    return stat.S_ISFIFO(status.st_mode) or stat.S_ISSOCK(status.st_mode)


def _describe(name: str, processes: ProcessSet) -> str:
    if name.startswith("socket:"):
        return f"a socket connected to {name_owner([ask_unix(int(name[8:-1])).peer])}"
    what = "a pipe" if name.startswith("pipe:") else name
    others = [pid for pid, _ in processes.outside.get(name, ()) if origin_of(pid)]
    return (
        f"{what}, which process {others[0]} has open" if others else f"{what} of the drained node"
    )


def find_of_tree(
    processes: ProcessSet, fifos: Collection[str], leads_away: Callable[[int], bool]
) -> Iterator[str]:
    """Yield the reasons why a process tree would need this node after migrating; raises OSError.

    `fifos` migrate with the tree. `leads_away` says whether a handle would work without this node.
    """
    along = {*fifos, *terminals.MASTERS, *terminals.list_masters(processes), "/dev/tty"}
    for pid in processes.pids:
        shared = find_shared(pid, processes)
        for fd, name in processes.opened[pid]:
            if fd in shared and kernelfiles.parse(name):
                yield f"descriptor {fd} of process {pid} is {_describe(name, processes)}"
            if name in along or not _is_stream(pid, fd):
                continue
            handle = flocks.find_locker(pid, fd)
            if not leads_away(handle) if handle else name.startswith("/") or fd in shared:
                yield f"descriptor {fd} of process {pid} is {_describe(name, processes)}"
        has_terminal = session_of(pid) == session_of(processes.first) and int(
            read_stat(pid)[_TERMINAL]
        )
        if has_terminal and not join_masks(read_status(pid), "SigIgn") & _HANGUP:
            yield f"process {pid} would get SIGHUP when it loses its terminal"


def find_of_ghost(pid: int) -> str:
    """Return a pipe, socket or terminal that a ghost keeps for its body, or ""."""
    for fd, name in list_open(pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if not name.startswith("socket:"):
                if kernelfiles.parse(name) or _is_stream(pid, fd):
                    what = name if name.startswith("/") else "a pipe"
                    return f"its descriptor {fd} is {what}, which has stayed on the drained node"
            elif not ask_unix(ask_unix(int(name[8:-1])).peer).name.startswith("/run/ssi/"):
                return f"its descriptor {fd} is a socket, which has stayed on the drained node"
    return ""


def _read_table(name: str) -> list[dict[str, str]]:
    heads, *rows = map(str.split, read_text(f"/proc/sysvipc/{name}").splitlines())
    return [dict(zip(heads, row, strict=True)) for row in rows]


def list_objects(sees: int, *, with_sets: bool) -> Iterator[str]:
    """Yield this kernel's non-empty IPC objects, using the mounts of process `sees`."""
    yield from (f"message queue {one['msqid']}" for one in _read_table("msg") if int(one["qnum"]))
    # A process that has a segment attached already blocks the drain, or is a service.
    segments = (one for one in _read_table("shm") if not int(one["nattch"]))
    yield from (f"shared memory {one['shmid']}" for one in segments)
    yield from (f"semaphore set {one['semid']}" for one in _read_table("sem") if with_sets)
    for queue in Path(f"/proc/{sees}/root/run/ssi/mqueue").glob("*"):
        with contextlib.suppress(FileNotFoundError):
            if re.match("QSIZE:[1-9]", read_text(queue)):
                yield f"message queue /{queue.name}"

# SPDX-License-Identifier: GPL-2.0-or-later
"""Adapts the images of a process or process tree, so that CRIU can restore them on another node.

The field numbers are those of CRIU's images/*.proto.
"""

from __future__ import annotations

import contextlib
import enum
import itertools
import os
import resource
import signal
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

from ssi.node.base.processes import find_flagged
from ssi.node.base.smallfiles import write_bytes
from ssi.node.base.timens import SECOND
from ssi.node.migration.criu import unsaved, waits
from ssi.node.migration.criu.clocks import ClockReadings, read_clocks, read_cluster_clocks
from ssi.node.migration.criu.expiries import add_expiries
from ssi.node.migration.criu.images import CriuImage, Fields, edit, read
from ssi.node.process.local.signals import make_info

_TASK, _THREAD = 3, 5
_SECCOMP = 11, 12
"""Fields of both the task and the thread."""
_TASK_PENDING, _THREAD_PENDING = 10, 9
_LIMITS, _SOFT, _HARD = 8, 1, 2
_UNLIMITED = 2**64 - 1
_FIRST_REAL_TIME = 32

FILE_TYPE = 1
FILE_ID = 2
REGULAR = 3
EXTERNAL = 15
NAME, SIZE = 6, 8
"""Fields of a regular file."""
_INET, _PORT = 4, 7
FD_ID, _FD_TYPE, FD = 1, 3, 4

_TABLE = 2
_PID, _GROUP, _SESSION = 1, 3, 4

_CLD_EXITED = 1
_CLD_KILLED = 2

_WIPED = b"wf"
_MAPPINGS, _START, _ADVICE = 14, 1, 9
_WIPE_ON_FORK = 1 << 18

_STANDARD = 3


class FileType(enum.IntEnum):
    """The types of file entries that need special handling."""

    REGULAR = 1
    PIPE = 2
    FIFO = 3
    UNIX = 5
    INOTIFY = 8
    EXTERNAL = 16
    TIMER = 17


_DETAILS: Mapping[int, int] = {
    FileType.REGULAR: REGULAR,
    FileType.FIFO: 17,
    FileType.PIPE: 18,
    FileType.TIMER: 12,
    FileType.UNIX: 16,
}
_OWNER: Mapping[int, int] = {
    FileType.REGULAR: 5,
    FileType.PIPE: 4,
    FileType.UNIX: 9,
}
_NOBODY = Fields.of(dict.fromkeys(range(1, 6), 0)).dump()
"""An empty file owner: no process gets SIGIO."""
_UNIX_FLAGS, _IS_ANOTHERS = 6, 1

SET_AT = "clocks"
"""A file next to the images with the time of their clock readings (native/criu/inplace.c)."""


def _name_table(directory: Path, pid: int) -> str:
    """Return the name of the image that has the descriptors of a process."""
    (ids,) = CriuImage(directory / f"ids-{pid}.img").entries
    return f"fdinfo-{ids.number(_TABLE)}.img"


def list_files(directory: Path, pid: int) -> dict[int, tuple[int, int]]:
    """Return the file entry of each descriptor of a process, and the entry's type."""
    table = directory / _name_table(directory, pid)
    entries = CriuImage(table).entries if table.exists() else []  # CRIU writes no empty image
    return {entry.number(FD): (entry.number(FD_ID), entry.number(_FD_TYPE)) for entry in entries}


def find_port(directory: Path, number: int) -> int:
    """Return the local port of the TCP or UDP socket with this file entry."""
    entries = CriuImage(directory / "files.img").entries
    entry = next((one for one in entries if one.number(FILE_ID) == number), Fields())
    return Fields(entry.text(_INET)).number(_PORT)


def list_pending(directory: Path, pid: int | str = "*") -> list[int]:
    """Return the signals pending for the process or its first thread, which migrate with it."""
    found = []
    for core in read(directory, f"core-{pid}.img"):
        if core.has(_TASK):
            for part, field in ((_TASK, _TASK_PENDING), (_THREAD, _THREAD_PENDING)):
                queue = Fields(Fields(core.text(part)).text(field))
                infos = (Fields(entry).text(1) for entry in queue.texts(1))
                found += [int.from_bytes(info[:4], "little") for info in infos]
    return found


@contextlib.contextmanager
def lifting_signal_limit(pid: int, directory: Path) -> Iterator[None]:
    """Lift RLIMIT_SIGPENDING until the process is restored, if real-time signals are pending.

    CRIU queues the signals under that limit, which also counts the user's other signals on this
    node. If the limit is reached, CRIU fails in its last phase.
    """
    limits = []
    if max(list_pending(directory, pid), default=0) >= _FIRST_REAL_TIME:
        for core in edit(directory, f"core-{pid}.img"):
            tables = (table for task in core.inner(_TASK) for table in task.inner(_LIMITS))
            for which, limit in enumerate(one for table in tables for one in table.inner(1)):
                if which == resource.RLIMIT_SIGPENDING:
                    for field in (_SOFT, _HARD):
                        limits.append(limit.number(field))
                        limit.set(field, _UNLIMITED)
    yield
    if limits:
        soft, hard = (resource.RLIM_INFINITY if one == _UNLIMITED else one for one in limits)
        with contextlib.suppress(ProcessLookupError):
            resource.prlimit(pid, resource.RLIMIT_SIGPENDING, (soft, hard))


def add_child_signal(directory: Path, pid: int, uid: int, status: int) -> None:
    """Queue a SIGCHLD for a child that has exited, unless a SIGCHLD is pending already."""
    if signal.SIGCHLD in list_pending(directory):
        return
    killed = os.WIFSIGNALED(status)
    code = _CLD_KILLED if killed else _CLD_EXITED
    ended = os.WTERMSIG(status) if killed else os.WEXITSTATUS(status)
    info = make_info(signal.SIGCHLD, pid, uid, ended, code=code)
    for core in edit(directory, "core-*.img"):
        for task in core.inner(_TASK):
            pending = Fields(task.text(_TASK_PENDING))
            pending.append(1, Fields.of({1: info}))
            task.set(_TASK_PENDING, pending)


def list_threads(directory: Path) -> list[int]:
    """Return the IDs of the threads in the images."""
    return [int(path.stem.removeprefix("core-")) for path in directory.glob("core-*.img")]


def find_highest(directory: Path) -> int:
    """Return the highest PID of the threads and process groups in the images."""
    groups = (entry.number(_GROUP) for entry in read(directory, "pstree.img"))
    return max([*list_threads(directory), *groups])


def make_external(directory: Path, entries: Collection[int]) -> None:
    """Have the plugin open these file entries, instead of CRIU."""
    files = CriuImage(directory / "files.img")
    for entry in files.entries:
        kind = entry.number(FILE_TYPE)
        if entry.number(FILE_ID) not in entries or kind == FileType.EXTERNAL:
            continue
        details = Fields(entry.text(_DETAILS[kind]))
        owner = details.text(_OWNER[kind]) if kind in _OWNER else _NOBODY
        entry.drop(_DETAILS[kind])
        entry.set(FILE_TYPE, FileType.EXTERNAL)
        entry.set(EXTERNAL, Fields.of({1: entry.number(FILE_ID), 5: owner}))
    # Drop the peers to which these sockets were connected.
    files.entries = [entry for entry in files.entries if not _is_anothers(entry)]
    files.save()
    for entry in edit(directory, "fdinfo-*.img"):
        if entry.number(FD_ID) in entries:
            entry.set(_FD_TYPE, FileType.EXTERNAL)


def copy_entry(entry: Fields, number: int) -> Fields:
    """Return a file entry of the same file with another number."""
    fresh = Fields(entry.dump())
    fresh.set(FILE_ID, number)
    for field in (REGULAR, EXTERNAL):
        for details in fresh.inner(field):
            details.set(1, number)
    return fresh


def _is_anothers(entry: Fields) -> bool:
    """Return whether a file entry is of a socket that CRIU has only seen from its other end."""
    details = Fields(entry.text(_DETAILS[FileType.UNIX]))
    return bool(details.number(_UNIX_FLAGS) & _IS_ANOTHERS)


def free_terminals(directory: Path, fds: Mapping[int, Collection[int]]) -> list[tuple[int, int]]:
    """Return the file entries of each process's terminals `fds`, each with its descriptor.

    The plugin opens other files for them at a restart. Each standard descriptor gets its own entry,
    because the three may refer to different files next time.
    """
    found = {pid: list_files(directory, pid) for pid in fds}
    wanted = sorted({(fd, found[pid][fd][0]) for pid in fds for fd in fds[pid]})
    files = CriuImage(directory / "files.img")
    by_id = {entry.number(FILE_ID): entry for entry in files.entries}
    taken: dict[int, int] = {}
    chosen: dict[tuple[int, int], int] = {}
    for fd, entry in wanted:
        if entry in taken and fd < _STANDARD:
            fresh = chosen[fd, entry] = max(by_id) + 1
            by_id[fresh] = copy_entry(by_id[entry], fresh)
            files.entries.append(by_id[fresh])
            taken[fresh] = fd
        taken.setdefault(entry, fd)
    files.save()
    for one in edit(directory, "fdinfo-*.img"):
        one.set(FD_ID, chosen.get((one.number(FD), one.number(FD_ID)), one.number(FD_ID)))
    return list(taken.items())


def free_processes(pids: Sequence[int], directory: Path) -> ClockReadings:
    """Make the images of frozen local processes independent of this node; return their clocks."""
    free_from_node(directory)
    add_expiries(directory)
    for pid in pids:
        note_advice(pid, directory)
    unsaved.save(pids, list_threads(directory), directory)
    clocks = read_clocks(pids[0])
    waits.leave(directory, clocks)
    return clocks


def free_from_node(directory: Path) -> None:
    """Remove the source's seccomp filter from the images, and prepare the timers."""
    (directory / "seccomp.img").unlink(missing_ok=True)
    for core in edit(directory, "core-*.img"):
        for part in itertools.chain(core.inner(_TASK), core.inner(_THREAD)):
            part.drop(*_SECCOMP)
    for entry in edit(directory, "files.img"):
        for timer in entry.inner(_DETAILS[FileType.TIMER]):
            _tick_at_once(timer)


def _tick_at_once(timer: Fields) -> None:
    """Rearm a repeating timer with an unread tick, which CRIU would treat as stopped."""
    first, interval = (7, 8), (9, 10)
    if any(map(timer.number, interval)) and not any(map(timer.number, first)):
        timer.set(first[1], 1)


def note_advice(pid: int, directory: Path) -> None:
    """Mark the MADV_WIPEONFORK mappings in the images, because CRIU does not.

    Random number generators use such memory, so parent and child would get the same numbers.
    """
    wiped = set(find_flagged(pid, _WIPED))
    if not wiped:
        return
    for memory in edit(directory, f"mm-{pid}.img"):
        for mapping in memory.inner(_MAPPINGS):
            if mapping.number(_START) in wiped:
                mapping.set(_ADVICE, mapping.number(_ADVICE) | _WIPE_ON_FORK)


def continue_clocks(directory: Path, dumped: ClockReadings) -> None:
    """Give an arriving process this node's clocks, unless it has its own or they would go back."""
    here = read_cluster_clocks()
    if dumped.is_shared and here.monotonic >= dumped.monotonic:
        waits.arrive(directory, here)
        (directory / "timens-0.img").unlink()  # CRIU then makes no namespace
    else:
        set_clocks(directory, dumped.now())


def set_clocks(directory: Path, clocks: ClockReadings) -> None:
    """Give the process a time namespace of its own, whose clocks continue from `clocks`."""
    waits.arrive(directory, clocks)
    write_bytes(directory / SET_AT, b"%d" % time.time_ns())
    for entry in edit(directory, "timens-*.img"):
        for field, nanoseconds in ((1, clocks.monotonic), (2, clocks.boot)):
            entry.set(field, Fields.of({1: nanoseconds // SECOND, 2: nanoseconds % SECOND}))


def take_place(directory: Path, group: int, session: int) -> None:
    """Fit the images to the group and session of the task that is to become the process.

    These may differ from the source's, as an orphan gets its own session on another node. CRIU can
    make the task a leader, but refuses most other differences.
    """
    for first in list(read(directory, "pstree.img"))[:1]:  # CRIU reports a missing image
        pid = first.number(_PID)
        # setsid() fails for a group's leader.
        if first.number(_SESSION) != pid or group == pid:
            join(directory, pid if first.number(_GROUP) == pid else group, session)


def join(directory: Path, group: int, session: int) -> None:
    """Set the first process's group and session, and those of descendants that share them."""
    tree = CriuImage(directory / "pstree.img")
    for field, number in (_GROUP, group), (_SESSION, session):
        former = tree.entries[0].number(field)
        for entry in tree.entries:
            if entry.number(field) == former:
                entry.set(field, number)
    tree.save()

# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects objects that a process shares with others, and would stop sharing after a migration.

CRIU creates new objects on the target, such as a second copy of shared memory or of a counter. The
other processes would keep the original, and no process would be told. A process that shares such an
object therefore cannot migrate.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

from ssi.node.base.smallfiles import read_bytes
from ssi.node.base.surviving import surviving
from ssi.node.process.files.descriptors import KCMP_FILE, OpenFiles, compare, list_open, list_others
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.jobcontrol import parent_of
from ssi.node.process.local.remedies import Obstacle

SETTLE_S = 0.1
"""A child has all of its parent's objects until it has run another program."""

COUNTERS = {
    "eventfd": "an eventfd",
    "eventpoll": "an epoll instance",
    "inotify": "an inotify instance",
    "timerfd": "a timerfd",
}
"""The anonymous inodes that CRIU recreates, by their names in /proc."""

_ANONYMOUS, _MEMORY_FILE, _DELETED = "/dev/zero (deleted)", "/memfd:", " (deleted)"
_MAPPING = re.compile(rb"^\S+ ...s \S+ (\S+ \d+) +(/.*)$", re.MULTILINE)

_KCMP_VM = 1
_KCMP_FILES = 2
_KCMP_FS = 3
_TABLES = {
    _KCMP_VM: "its memory",
    _KCMP_FILES: "its descriptor table",
    _KCMP_FS: "its working directory",
}


def find_obstacles(pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield each object that local process `pid` shares, and the other processes."""
    first = {other for _, other in _inspect(pid, processes)}
    if not first:
        return
    # Look again shortly, because a child that immediately calls exec stops sharing.
    time.sleep(SETTLE_S)
    users: dict[str, set[int]] = {}
    for words, other in _inspect(pid, processes.look_again()):
        if other in first or _is_stranger(other, pid):
            users.setdefault(words, set()).add(other)
    for words, others in users.items():
        more = f" and {len(others) - 1} more" if len(others) > 1 else ""
        who = f"process {min(others)}{more}"
        if words.startswith("descriptor"):
            yield Obstacle(
                f"{words} that {who} also {'have' if more else 'has'} open (try `--tree` on a "
                "common ancestor)"
            )
        else:
            yield Obstacle(
                f"the process shares {words} with {who} (try `--tree` on a common ancestor)"
            )


def _is_stranger(other: int, pid: int) -> bool:
    """Return whether `other` is alive and is not a child of `pid`.

    A process that starts programs without a pause has a new child at each check. That child has had
    no time for its exec, and counts only if it still shares when the process is frozen.
    """
    return parent_of(other) not in {0, pid}


def _inspect(pid: int, processes: ProcessSet) -> Iterator[tuple[str, int]]:
    """Yield each shared object in words, with a process that has the object too."""
    own = processes.opened.get(pid, [])
    counters = {fd: _kind_of(name) for fd, name in own if _kind_of(name) in COUNTERS}
    ordered = OpenFiles(pid, counters)
    memory = dict(_list_memory(pid, processes))
    for other in processes.outsiders if processes.scope.has_descendants else list_others(pid):
        same = next((kind for kind in _TABLES if compare(pid, other, kind) == 0), None)
        if same:
            yield _TABLES[same], other
        if same == _KCMP_VM or not (counters or memory):
            continue
        opened = list_open(other)
        for theirs, name in opened if counters else ():
            if _kind_of(name) in COUNTERS:
                fd = ordered.find(functools.partial(compare, pid, other, KCMP_FILE, second=theirs))
                if fd is not None:
                    yield f"descriptor {fd} is {COUNTERS[counters[fd]]}", other
        with surviving("read a process's mappings", errno.ENOENT, errno.ESRCH):  # it has exited
            if memory:
                has = {key for key, _ in _MAPPING.findall(read_bytes(f"/proc/{other}/maps"))}
                has |= {_key_of(other, fd) for fd, name in opened if _is_memory(name)}
                yield from ((memory[key], other) for key in memory.keys() & has)


def _kind_of(name: str) -> str:
    return name.removeprefix("anon_inode:").strip("[]")


def _list_memory(pid: int, processes: ProcessSet) -> Iterator[tuple[bytes, str]]:
    """Yield each shared memory's device and inode as in /proc/PID/maps, and a description.

    A GFS2 file is the same on all nodes, with or without a name (files/unlinked.py).
    """
    for key, name in _MAPPING.findall(processes.read_maps(pid)):
        path = os.fsdecode(name)
        if _is_memory(path):
            yield key, _describe(path)
    for fd, name in processes.opened.get(pid, ()):
        if _is_memory(name) and (key := _key_of(pid, fd)):
            yield key, _describe(name)


def _is_memory(name: str) -> bool:
    return name == _ANONYMOUS or name.startswith(_MEMORY_FILE)


def _describe(path: str) -> str:
    return "anonymous memory" if path == _ANONYMOUS else f"the memory {path.removesuffix(_DELETED)}"


def _key_of(pid: int, fd: int) -> bytes:
    """Return device and inode as in /proc/PID/maps; nothing if the descriptor has been closed."""
    # The number may be another file's by now, whose stat can fail in any way.
    with contextlib.suppress(OSError):
        status = Path(f"/proc/{pid}/fd/{fd}").stat()
        device = f"{os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}"
        return f"{device} {status.st_ino}".encode()
    return b""

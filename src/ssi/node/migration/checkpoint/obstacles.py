# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the state that a checkpoint would lose, in addition to what prevents a migration."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import termios
from collections.abc import Collection, Iterator
from pathlib import Path

from ssi.node.migration.checkpoint import deletedfiles
from ssi.node.migration.files import kernelfiles, usedfiles
from ssi.node.migration.files.locks import list_locks
from ssi.node.process.files.device import PATH, duplicated
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.jobcontrol import list_children


def find_losses(processes: ProcessSet, fifos: Collection[str]) -> Iterator[str]:
    """Yield the state that saved processes would lose or find changed; `fifos` are saved too."""
    yield from _find_own(processes.first, processes, fifos)
    for pid in processes.pids[1:]:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            yield from (f"its descendant {pid}: {one}" for one in _find_own(pid, processes, fifos))


def find_locks(processes: ProcessSet) -> Iterator[str]:
    """Yield the file locks, which stop protecting their files when the saved processes exit."""
    for pid in processes.pids:
        whose = "" if pid == processes.first else f"its descendant {pid}: "
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            yield from (
                f"{whose}the process holds a lock on {one.path} (use `checkpoint --locks`)"
                for one in list_locks(pid)
            )


def _find_own(pid: int, processes: ProcessSet, fifos: Collection[str]) -> Iterator[str]:
    for child in () if processes.scope.has_descendants else list_children(pid):
        yield (
            f"the process has a child, process {child}, which would not be saved (use `checkpoint "
            "--tree`)"
        )
    for fd, target in processes.opened[pid]:
        with contextlib.suppress(FileNotFoundError):  # the descriptor has just been closed
            if target not in fifos and (what := _describe(pid, fd, target, processes)):
                yield f"descriptor {fd} is {what}"
    with contextlib.suppress(FileNotFoundError):
        yield from _find_deleted(pid, processes)
        yield from usedfiles.find_obstacles(pid)


def _describe(pid: int, fd: int, target: str, processes: ProcessSet) -> str:
    if kernelfiles.parse(target):
        return ""
    status = Path(f"/proc/{pid}/fd/{fd}").stat()
    if target == PATH:
        return (
            ""
            if is_terminal(pid, fd)
            else "a file or pipe of another node, as after `onnode` or a migration"
        )
    if stat.S_ISFIFO(status.st_mode) and not target.startswith("/"):
        sharers = processes.find_sharers(pid, [fd])[fd]
        if sharers and processes.scope.has_descendants:
            return f"a pipe that process {sharers[0][0]} also has open"
        return (
            "a pipe that another process also has open (try `--tree` on a common ancestor)"
            if sharers
            else ""
        )
    if not status.st_nlink and deletedfiles.can_save(pid, processes.scope, status):
        return ""
    return _describe_file(target, status)


def _describe_file(target: str, status: os.stat_result) -> str:
    if target.startswith("anon_inode:inotify"):
        return "an inotify instance"
    if stat.S_ISFIFO(status.st_mode):
        return f"the FIFO {target}"
    is_file = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
    if is_file and not status.st_nlink and not target.startswith("/memfd:"):
        return f"a deleted file: {target}"
    return f"a file in /proc: {target}" if target.startswith("/proc/") else ""


def _find_deleted(pid: int, processes: ProcessSet) -> Iterator[str]:
    for name in os.listdir(f"/proc/{pid}/map_files"):
        with contextlib.suppress(FileNotFoundError):
            path = f"/proc/{pid}/map_files/{name}"
            target = os.readlink(path)
            in_memory = target.startswith(("/memfd:", "/dev/zero", "/SYSV"))
            if in_memory or (status := Path(path).stat()).st_nlink:
                continue
            if not deletedfiles.can_save(pid, processes.scope, status):
                yield f"the process has mapped a deleted file: {target}"


def is_terminal(pid: int, fd: int) -> bool:
    """Return whether a descriptor refers to a local or remote terminal."""
    try:
        if not stat.S_ISCHR(Path(f"/proc/{pid}/fd/{fd}").stat().st_mode):
            return False
        with duplicated(pid, fd) as mine:
            fcntl.ioctl(mine, termios.TCGETS, bytes(60))
    except OSError as error:
        # A terminal that has hung up still counts.
        return error.errno == errno.EIO
    return True

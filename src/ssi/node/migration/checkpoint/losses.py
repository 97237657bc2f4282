# SPDX-License-Identifier: GPL-2.0-or-later
"""Obstacles to saving a process, beyond the obstacles to a move: state that a file would lose."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import termios
from collections.abc import Iterator
from pathlib import Path

from ssi.node.migration.files.locks import list_locks
from ssi.node.process.descriptors import find_sharers, list_open
from ssi.node.process.device import PATH, duplicated
from ssi.node.process.jobcontrol import list_children


def find_losses(pid: int) -> Iterator[str]:
    """Yield the state that a saved process would lose or find changed."""
    for child in list_children(pid):
        yield f"the process has a child, process {child}, which would not be saved"
    for fd, target in list_open(pid):
        with contextlib.suppress(FileNotFoundError):  # the descriptor has just been closed
            if what := _describe(pid, fd, target):
                yield f"descriptor {fd} is {what}"
    with contextlib.suppress(FileNotFoundError):
        yield from _find_deleted(pid)
    for lock in list_locks(pid):
        yield f"the process holds a lock of {lock.path}"


def _describe(pid: int, fd: int, target: str) -> str:
    status = Path(f"/proc/{pid}/fd/{fd}").stat()
    if target == PATH:
        return "" if is_terminal(pid, fd) else "of another node's file or pipe, as of `onnode`"
    if stat.S_ISFIFO(status.st_mode) and not target.startswith("/"):
        return "a pipe that others have open as well" if find_sharers(pid, [fd])[fd] else ""
    return _describe_file(target, status)


def _describe_file(target: str, status: os.stat_result) -> str:
    if target.startswith("anon_inode:inotify"):
        return "a watch for changes of files (inotify)"
    if stat.S_ISFIFO(status.st_mode):
        return f"the FIFO {target}"
    is_file = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
    if is_file and not status.st_nlink and not target.startswith("/memfd:"):
        return f"of a deleted file: {target}"
    return f"of {target}" if target.startswith("/proc/") else ""


def _find_deleted(pid: int) -> Iterator[str]:
    for name in os.listdir(f"/proc/{pid}/map_files"):
        with contextlib.suppress(FileNotFoundError):
            path = f"/proc/{pid}/map_files/{name}"
            target = os.readlink(path)
            in_memory = target.startswith(("/memfd:", "/dev/zero", "/SYSV"))
            if not in_memory and not Path(path).stat().st_nlink:
                yield f"the process has mapped a deleted file: {target}"


def is_terminal(pid: int, fd: int) -> bool:
    """Return whether a descriptor is of a terminal, of this node or another one."""
    try:
        if not stat.S_ISCHR(Path(f"/proc/{pid}/fd/{fd}").stat().st_mode):
            return False
        with duplicated(pid, fd) as mine:
            fcntl.ioctl(mine, termios.TCGETS, bytes(60))
    except OSError as error:
        # A terminal that has hung up still counts.
        return error.errno == errno.EIO
    return True

# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves and restores the FIFOs of make's jobservers, whose pipes migrate with a process tree.

Other FIFOs stay, because an outsider may open one during the migration, and its bytes would be
lost.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import re
import stat
import struct
from collections.abc import Collection, Iterator
from pathlib import Path

from ssi.common.wire import Natural, Record
from ssi.node.base.libc import syscall
from ssi.node.base.smallfiles import closing_fd, is_readable, on_failure
from ssi.node.process.files import flocks
from ssi.node.process.files.descriptors import is_on_root
from ssi.node.process.files.processset import ProcessSet
from ssi.node.userland.rootfiles import identify, read_name

_SYS_TEE = 276  # x86-64
_JOBSERVER = re.compile(r".*/GMfifo\d+")
_BOTH_ENDS = os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC


class Fifo(Record):
    """The saved state of a FIFO, with its unread bytes."""

    path: str
    name: str
    """The FIFO's name in the table of owner nodes."""
    capacity: Natural
    data: bytes


def _find_name(link: str) -> str:
    kind, _, digits = identify(link).partition(":")
    return read_name(struct.pack("=II32s", int(kind), len(digits) // 8, bytes.fromhex(digits)))


def list_private(processes: ProcessSet, foreign: Collection[str]) -> Iterator[str]:
    """Yield the paths of the tree's own FIFOs; other nodes use the FIFOs named in `foreign`."""
    for path, ((pid, fd), *_) in processes.holders.items():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the tree is running
            is_private = _is_local(path, pid, fd) and path not in processes.outside
            if is_private and _find_name(f"/proc/{pid}/fd/{fd}") not in foreign:
                yield path


def _is_local(path: str, pid: int, fd: int) -> bool:
    """Return whether a descriptor is of a jobserver FIFO on GFS2 whose pipe is in this kernel."""
    if not _JOBSERVER.fullmatch(path):
        return False
    status = Path(f"/proc/{pid}/fd/{fd}").stat()
    is_fifo = stat.S_ISFIFO(status.st_mode)
    return is_fifo and is_on_root(path, status) and not flocks.find_locker(pid, fd)


def read(path: str, processes: ProcessSet) -> Fifo:
    """Return a FIFO of a frozen tree, with its unread bytes; raises OSError."""
    pid, fd = processes.holders[path][0]
    link, data = f"/proc/{pid}/fd/{fd}", b""
    # A new writer's close would show the tree's readers an end of file.
    with closing_fd(os.open(link, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)) as pipe:
        capacity = fcntl.fcntl(pipe, fcntl.F_GETPIPE_SZ)
        if is_readable(pipe):
            reader, writer = os.pipe()
            with closing_fd(reader), closing_fd(writer):
                fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, capacity)
                data = os.read(reader, syscall(_SYS_TEE, pipe, writer, capacity, 0))
    return Fifo(path, _find_name(link), capacity, data)


def make(fifo: Fifo, sees: int) -> int:
    """Return both ends of this kernel's pipe for a FIFO, filled; raises OSError.

    The kernel consults no owner node for ssid's own opens. The open uses the mounts of process
    `sees`.
    """
    found = os.open(f"/proc/{sees}/root{fifo.path}", os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    with closing_fd(found):
        if _find_name(f"/proc/self/fd/{found}") != fifo.name:
            raise OSError(errno.ESTALE, f"{fifo.path} has been replaced by another file")
        pipe = os.open(f"/proc/self/fd/{found}", _BOTH_ENDS)
    with on_failure(lambda: os.close(pipe)):
        if is_readable(pipe):
            raise OSError(errno.EBUSY, f"another process uses {fifo.path}")
        fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, fifo.capacity)
        os.write(pipe, fifo.data)
    return pipe

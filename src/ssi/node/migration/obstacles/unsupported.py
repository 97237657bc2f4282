# SPDX-License-Identifier: GPL-2.0-or-later
"""Detects state that CRIU would lose, or would reject with a message of its own."""

from __future__ import annotations

import collections
import contextlib
import ctypes
import errno
import fcntl
import functools
import os
import re
import stat
import struct
import termios
from collections.abc import Iterator, Mapping
from pathlib import Path

from ssi.node.base.smallfiles import closing_fd, read_text
from ssi.node.migration.obstacles import socketoptions
from ssi.node.process.files.descriptors import OpenFiles, compare, flags_of
from ssi.node.process.files.device import duplicated
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy
from ssi.node.userland.root import SYSROOT
from ssi.node.userland.rootfiles import open_handle

_EPOLL, _INOTIFY = "anon_inode:[eventpoll]", "anon_inode:inotify"
_POLLED = re.compile(r"tfd:\s*(\d+)")
_WATCHED = re.compile(r"sdev:([0-9a-f]+) (?:.* fhandle-type:([0-9a-f]+) f_handle:([0-9a-f]+))?")
_IN_FLIGHT = re.compile(r"scm_fds:\s*([1-9]\d*)")

_MINOR_BITS = 20
"""The width of the minor number in fdinfo's device numbers."""
_KCMP_EPOLL_TFD = 7

_SCAN = struct.Struct("=12Q")
_REGION = 3 * 8
_PAGEMAP_SCAN = 0xC0606610
_PAGE_IS_GUARD = 1 << 8
_END = re.compile(r"^[0-9a-f]+-([0-9a-f]+) ", re.MULTILINE)
_KERNELS = 1 << 47


def find_obstacles(pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield each unsupported state of a local process; raises FileNotFoundError."""
    targets = dict(processes.opened[pid])
    ordered = OpenFiles(pid, targets)
    for fd, target in targets.items():
        with contextlib.suppress(FileNotFoundError):
            if target == _INOTIFY:
                yield from _find_in_watch(pid, fd)
            elif target == _EPOLL:
                yield from _find_in_epoll(pid, fd, ordered)
            elif target.startswith("socket:") and (what := _describe_socket(pid, fd)):
                yield Obstacle(f"descriptor {fd} is {what}")
            elif target.startswith("pipe:") and flags_of(pid, fd) & os.O_DIRECT:
                yield Obstacle(f"descriptor {fd} is a pipe in packet mode (O_DIRECT)")
            elif target.startswith("/") and _is_path_of_stream(pid, fd):
                yield Obstacle(
                    f"descriptor {fd} is a FIFO or a socket file that was opened with O_PATH"
                )
    yield from _find_in_flight(pid, targets, processes)
    if _has_guarded_pages(pid, processes):
        yield Obstacle("the process has guard pages (MADV_GUARD_INSTALL)")


def _is_path_of_stream(pid: int, fd: int) -> bool:
    link = Path(f"/proc/{pid}/fd/{fd}")
    # The kernel shows the access mode as the mode of the link.
    return not stat.S_IMODE(link.lstat().st_mode) and (link.is_fifo() or link.is_socket())


def _read_info(pid: int, fd: int) -> str:
    return read_text(f"/proc/{pid}/fdinfo/{fd}")


def _find_in_watch(pid: int, fd: int) -> Iterator[Obstacle]:
    if has_unread(pid, fd):
        yield Obstacle(f"descriptor {fd} has unread inotify events", Remedy.WAIT)
    if not SYSROOT.exists():
        return
    root = SYSROOT.stat().st_dev
    for device, kind, handle in _WATCHED.findall(_read_info(pid, fd)):
        if divmod(int(device, 16), 1 << _MINOR_BITS) != (os.major(root), os.minor(root)):
            yield Obstacle(
                f"descriptor {fd} watches a file outside the root file system (inotify)",
                Remedy.AWAIT_UNWATCH,
            )
        elif handle and (what := _describe_watched(int(kind, 16), bytes.fromhex(handle))):
            yield Obstacle(f"descriptor {fd} watches {what} (inotify)", Remedy.AWAIT_UNWATCH)


def has_unread(pid: int, fd: int) -> bool:
    """Return whether an inotify descriptor has events; raises OSError."""
    with duplicated(pid, fd) as mine:
        return any(fcntl.ioctl(mine, termios.FIONREAD, bytes(4)))


def _describe_watched(kind: int, handle: bytes) -> str:
    """Return why CRIU cannot find a GFS2 file by its handle, or ""."""
    try:
        found = open_handle(kind, handle, os.O_PATH)
    except OSError as error:
        return "a deleted file" if error.errno == errno.ESTALE else ""
    with closing_fd(found):
        status = os.fstat(found)
    if not status.st_nlink:
        return "a deleted file"
    return "a symbolic link" if stat.S_ISLNK(status.st_mode) else ""


def _describe_socket(pid: int, fd: int) -> str:
    protocol = os.getxattr(f"/proc/{pid}/fd/{fd}", "system.sockprotoname")
    return socketoptions.describe(pid, fd, protocol.rstrip(b"\0").decode())


def _find_in_epoll(pid: int, fd: int, ordered: OpenFiles) -> Iterator[Obstacle]:
    seen: collections.Counter[str] = collections.Counter()
    for polled in _POLLED.findall(_read_info(pid, fd)):
        slot = struct.pack("=3I", fd, int(polled), seen[polled])
        seen[polled] += 1
        compared = functools.partial(compare, pid, pid, _KCMP_EPOLL_TFD, second=slot)
        # The polled file still has its descriptor number, or has another number by now.
        if compared(int(polled)) != 0 and ordered.find(compared) is None:
            yield Obstacle(
                f"descriptor {fd} (epoll) watches the closed descriptor {polled}, whose file "
                "another process still has open"
            )


def _find_in_flight(
    pid: int, targets: Mapping[int, str], processes: ProcessSet
) -> Iterator[Obstacle]:
    """Yield a reason for each pipe with an end that is in transit in a socket."""
    sockets = [fd for fd, target in targets.items() if target.startswith("socket:")]
    if not any(_IN_FLIGHT.search(_read_info(pid, fd)) for fd in sockets):
        return
    ends: dict[str, dict[int, int]] = {}
    for fd, target in targets.items():
        if target.startswith("pipe:"):
            ends.setdefault(target, {})[flags_of(pid, fd) & os.O_ACCMODE] = fd
    alone = [fd for found in ends.values() if len(found) == 1 for fd in found.values()]
    for fd, others in processes.find_sharers(pid, alone).items():
        if not others:
            yield Obstacle(
                f"descriptor {fd} is a pipe whose other end was sent through a socket and has not "
                "been received yet",
                Remedy.WAIT,
            )


def _has_guarded_pages(pid: int, processes: ProcessSet) -> bool:
    region = ctypes.create_string_buffer(_REGION)
    ends = (int(end, 16) for end in _END.findall(os.fsdecode(processes.read_maps(pid))))
    top = max((end for end in ends if end < _KERNELS), default=0)
    if not top:
        raise ProcessLookupError(errno.ESRCH, f"process {pid} is ending")
    asked = _SCAN.pack(
        _SCAN.size,
        0,
        0,
        top,
        0,
        ctypes.addressof(region),
        1,
        1,
        0,
        _PAGE_IS_GUARD,
        0,
        _PAGE_IS_GUARD,
    )
    with Path(f"/proc/{pid}/pagemap").open("rb", buffering=0) as pages:
        try:
            return bool(fcntl.ioctl(pages, _PAGEMAP_SCAN, bytearray(asked)))
        except OSError as error:
            if error.errno in {errno.EINVAL, errno.ENOTTY}:
                return False  # this kernel has no guard pages
            raise

# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads and sets the start time and parent that users see for a process (shown-origin.patch).

ssid itself sees the kernel's own values in /proc, by which it tells the copies of a process apart.
A stock kernel shows its own values to all readers, and the functions that set them do nothing.
"""

from __future__ import annotations

import contextlib
import ctypes
from typing import NamedTuple

from ssi.common import uapi
from ssi.node.base import features
from ssi.node.base.libc import syscall
from ssi.node.base.processes import HZ, PARENT, START, read_stat
from ssi.node.base.timens import SECOND, read_cluster_offsets

TICK_NS = SECOND // HZ

_SYS_PRCTL = 157  # x86-64


class Shown(NamedTuple):
    """The start time and parent of a process, as the user environment sees them."""

    start_ns: int
    """On this kernel's boot clock; negative for a process that is older than this node."""
    parent: int


def read_shown(thread: int) -> Shown:
    """Return a thread's values as users see them; raises OSError if the thread is gone."""
    if not features.ORIGINS:
        fields = read_stat(thread)
        return Shown(int(fields[START]) * TICK_NS + TICK_NS // 2, int(fields[PARENT]))
    values = ctypes.create_string_buffer(uapi.shown.size)
    syscall(_SYS_PRCTL, uapi.PR_GET_SHOWN, thread, values, 0, 0)
    return Shown(*uapi.shown.unpack(values))


def read_start_ns(pid: int) -> int:
    """Return a process's start on the cluster's boot clock; raises OSError."""
    return read_shown(pid).start_ns + read_cluster_offsets().boottime


def read_shown_parent(pid: int) -> int:
    """Return the result of a process's getppid(); 0 if the process is gone."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return read_shown(pid).parent
    return 0


def show_start(thread: int, start_ns: int) -> None:
    """Set a thread's start time, on this kernel's boot clock."""
    _show(uapi.PR_SHOW_START, thread, start_ns)


def show_parent(pid: int, parent: int) -> None:
    """Show `parent` until the real parent exits; 0 shows the real parent."""
    _show(uapi.PR_SHOW_PARENT, pid, parent)


def show_reaper(pid: int, reaper: int) -> None:
    """Show `reaper` to the children of a process as their parent, once the process has exited."""
    _show(uapi.PR_SHOW_REAPER, pid, reaper)


def _show(option: int, thread: int, value: int) -> None:
    if features.ORIGINS:
        with contextlib.suppress(ProcessLookupError):
            syscall(_SYS_PRCTL, option, thread, value, 0, 0)

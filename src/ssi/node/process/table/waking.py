# SPDX-License-Identifier: GPL-2.0-or-later
"""Inspects a ghost's process (native/bin/onnode.c), and wakes it when it is stopped."""

from __future__ import annotations

import contextlib
import os
import signal
from pathlib import Path

from ssi.common import uapi
from ssi.node.base.libc import syscall
from ssi.node.base.processes import START, read_stat, read_status, state_of
from ssi.node.process.lifecycle.ghost import Ghost, Sight
from ssi.node.process.lifecycle.orders import OWN_SIGNAL
from ssi.node.process.local.signals import make_info

PROGRAM = "/usr/bin/onnode"
_SYS_RT_SIGQUEUEINFO = 129  # x86-64


def look(ghost: Ghost) -> Sight:
    """Return the state of the process that is, or is to become, this ghost."""
    try:
        fields = read_stat(ghost.pid)
        if ghost.start_time not in {0, int(fields[START])}:
            return Sight.NOTHING
    except (OSError, ValueError, IndexError):
        return Sight.NOTHING
    if fields[0] == "T":
        return Sight.STOPPED
    return Sight.GHOST if _is_ghost(ghost.pid) else Sight.PROGRAM


def _is_ghost(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/exe").readlink().name == Path(PROGRAM).name
    except OSError:
        return False


def is_protected(pid: int) -> bool:
    """Return whether a user's process runs a privileged program, and only imitates a ghost.

    The I/O proxy has the same rule (native/I/O proxy/file.c). Raises OSError.
    """
    if os.readlink(f"/proc/{pid}/exe").removesuffix(" (deleted)") == PROGRAM:
        return False
    return int(read_status(pid)["Uid"][0]) not in {0, Path(f"/proc/{pid}/fd").stat().st_uid}


def is_stranger(pid: int) -> bool:
    """Return whether `pid` exists, and is neither a ghost nor a CRIU fork that becomes one."""
    try:
        return Path(f"/proc/{pid}/comm").read_bytes() not in {b"criu\n", b"onnode\n"}
    except OSError:
        return False


def is_stopped(pid: int) -> bool:
    """Return whether a process exists and is stopped."""
    return state_of(pid) == "T"


def wake(pid: int, *, quietly: bool = True) -> None:
    """Send a SIGCONT that the ghost does not forward; if `quietly`, the parent is not told."""
    queue_continue(pid, uapi.CONTINUE_QUIETLY if quietly else 0)


def queue_continue(pid: int, how: int, value: int = OWN_SIGNAL) -> None:
    """Queue a SIGCONT whose si_errno is `how`, unless the process is gone."""
    info = make_info(signal.SIGCONT, os.getpid(), 0, value, error=how)
    with contextlib.suppress(ProcessLookupError):
        syscall(_SYS_RT_SIGQUEUEINFO, pid, signal.SIGCONT, info)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Follows a registered program's first process, or the daemon that has taken its place.

A program that daemonizes ends at once, and one of its descendants is the daemon from then on.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable

from ssi.node.base.processes import PARENT, START, is_ending, read_stat, start_of
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.waiting import wait_readable
from ssi.node.process.lineages import Choice, list_chosen


def find_daemon(choice: Choice) -> int | None:
    """Return the lineage's oldest process whose parent is not one of the lineage's processes."""
    lineage = {}
    for pid in list_chosen(choice):
        with contextlib.suppress(OSError):
            if pid != choice.leader and not is_ending(pid):
                lineage[pid] = read_stat(pid)
    eldest = [pid for pid, fields in lineage.items() if int(fields[PARENT]) not in lineage]
    return min(eldest, key=lambda pid: int(lineage[pid][START]), default=None)


async def wait_process(pid: int, start_time: int) -> None:
    """Wait until the process that has this PID since `start_time` has ended."""
    try:
        fd = os.pidfd_open(pid)
    except ProcessLookupError:
        return
    with closing_fd(fd), contextlib.suppress(OSError):  # the process has just ended
        if start_of(pid) == start_time:
            await wait_readable(fd)


def signal_program(pid: int, number: int) -> None:
    """Send a signal to a process, and to its group if it leads one."""
    with contextlib.suppress(ProcessLookupError):
        send: Callable[[int, int], None] = os.killpg if os.getpgid(pid) == pid else os.kill
        send(pid, number)

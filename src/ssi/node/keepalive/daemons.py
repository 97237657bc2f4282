# SPDX-License-Identifier: GPL-2.0-or-later
"""Follows a registered program's first process, or the daemon that has taken its place.

A program that daemonizes ends at once, and one of its descendants is the daemon from then on.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable

from ssi.node.lineages import Choice, list_chosen
from ssi.node.processes import START, is_ending, read_stat, start_of
from ssi.node.waiting import by_own_thread, wait_readable

_PARENT = 1  # of /proc/PID/stat, counted behind the name


def _find_daemon(choice: Choice) -> int | None:
    lineage = {}
    for pid in list_chosen(choice):
        with contextlib.suppress(OSError):
            if pid != choice.leader and not is_ending(pid):
                lineage[pid] = read_stat(pid)
    eldest = [pid for pid, fields in lineage.items() if int(fields[_PARENT]) not in lineage]
    return min(eldest, key=lambda pid: int(lineage[pid][START]), default=None)


async def find_daemon(choice: Choice) -> int | None:
    """Return the lineage's oldest process whose parent is not one of the lineage's processes."""
    return await by_own_thread(lambda: _find_daemon(choice))


async def wait_process(pid: int, begun: int) -> None:
    """Wait until the process that has this PID since `begun` has ended."""
    try:
        fd = os.pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        if start_of(pid) == begun:
            await wait_readable(fd)
    except OSError:
        return  # the process has just ended
    finally:
        os.close(fd)


def signal_program(pid: int, number: int) -> None:
    """Send a signal to a process, and to its group if it leads one."""
    with contextlib.suppress(ProcessLookupError):
        send: Callable[[int, int], None] = os.killpg if os.getpgid(pid) == pid else os.kill
        send(pid, number)

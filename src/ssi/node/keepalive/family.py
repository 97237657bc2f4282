# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes that a program has started: known by a mark that all of them inherit.

A program that daemonizes ends at once, and one of its descendants is the daemon from then on. The
mark is a resource limit that limits nothing: many daemons overwrite their environment.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
from collections.abc import Callable, Collection

from ssi.node.processes import is_ending, list_userland, read_stat, start_of
from ssi.node.waiting import by_own_thread, wait_readable, wait_until

MARK = 1 << 61
"""MARK plus a run's number is the limit RLIMIT_RTTIME, in microseconds: 73,000 years."""

FLOATS = 1 << 60
"""Added, too, if the program may be moved."""

_PARENT, _GROUP, _SESSION = 1, 2, 3  # of /proc/PID/stat, counted behind the name


def _make_mark(run: int, *, floats: bool) -> tuple[int, int]:
    value = MARK + run + FLOATS * floats
    return value, value


def make_limits(pid: int, run: int, *, floats: bool) -> list[tuple[int, int]]:
    """Return all limits of `pid` with the mark of a run among them."""
    limits = [resource.prlimit(pid, number) for number in range(resource.RLIMIT_RTTIME)]
    return [*limits, _make_mark(run, floats=floats)]


def mark_process(pid: int, run: int, *, floats: bool) -> None:
    """Mark a process that runs already; raises OSError."""
    resource.prlimit(pid, resource.RLIMIT_RTTIME, _make_mark(run, floats=floats))


def _read_mark(pid: int) -> int:
    """Return the mark of a process, 0 if it has none; raises OSError."""
    value = resource.prlimit(pid, resource.RLIMIT_RTTIME)[0]
    return value if value >= MARK else 0


def is_pinned(pid: int) -> bool:
    """Tell whether keepalive has started a process or its ancestor, and forbids a move."""
    try:
        mark = _read_mark(pid)
    except OSError:
        return False
    return bool(mark) and not mark & FLOATS


def _list_family(run: int, leader: int) -> dict[int, int]:
    """Return the parents of a run's living processes, by PID.

    Without a `leader` only the mark counts.
    """
    family = {}
    for pid in list_userland():
        with contextlib.suppress(OSError):
            stat = read_stat(pid)
            ours = _read_mark(pid) & ~(MARK | FLOATS) == run
            led = leader > 0 and str(leader) in {stat[_GROUP], stat[_SESSION]}
            if (ours or led) and not is_ending(pid):
                family[pid] = int(stat[_PARENT])
    return family


async def list_family(run: int, leader: int) -> Collection[int]:
    """Return a run's processes except `leader`, whose session and group count, too."""
    return (await by_own_thread(lambda: _list_family(run, leader))).keys() - {leader}


def _find_daemon(run: int, leader: int) -> int | None:
    family = _list_family(run, leader)
    family.pop(leader, None)
    eldest = [pid for pid, parent in family.items() if parent not in family]
    with contextlib.suppress(OSError):
        return min(eldest, key=start_of, default=None)
    return None


async def find_daemon(run: int, leader: int) -> int | None:
    """Return the run's oldest process whose parent is not one of the run's processes."""
    return await by_own_thread(lambda: _find_daemon(run, leader))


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


async def end_family(run: int, leader: int, *, within_s: float) -> None:
    """End the remaining processes of a run: SIGTERM, then SIGKILL."""
    left = set(await list_family(run, leader))
    if not left:
        return
    for number, wait_s in ((signal.SIGTERM, within_s), (signal.SIGKILL, within_s + 1)):
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        if await wait_until(lambda: all(map(is_ending, left)), within_s=wait_s):
            return

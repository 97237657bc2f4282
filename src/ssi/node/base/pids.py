# SPDX-License-Identifier: GPL-2.0-or-later
"""Keeps this node's PIDs in its own range, so that users' PIDs are unique in the cluster.

A PID is ``node << 15 | local``. The kernel counts up from the last PID, and wraps from the highest
PID to the first of this node's range (pid-first.patch). While a process from another node gets its
PID here, pid_max is raised and the kernel may leave the range; ssid then resets the counter. A node
starts at a random point in its range, because processes from before a reboot may still run
elsewhere.

Kernel threads, the ramdisk's daemons and their children have low PIDs, which are local to the node.
"""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
import secrets
from collections.abc import Collection, Iterator
from pathlib import Path

from ssi.common import uapi
from ssi.node.base.idle import IDLE_MODE, tick
from ssi.node.base.smallfiles import closing_fd, read_record, write_bytes

logger = logging.getLogger(__name__)

BITS = uapi.PID_RANGE_SHIFT
RANGE = 1 << BITS

LAST = Path("/proc/sys/kernel/ns_last_pid")
HIGHEST = Path("/proc/sys/kernel/pid_max")
FIRST = Path("/proc/sys/kernel/pid_first")
RESERVED = Path("/proc/sys/kernel/pid_reserved")
NODE = Path("/proc/sys/kernel/node")
"""The number that /proc/PID/where shows (proc-where.patch)."""

MOST = 1 << 22

POLL_S = 0.25
IDLE_POLL_S = 2.0
"""Used if the kernel wraps within the range by itself, and has assigned no PID since the last poll.
"""
SPARE = 8192
"""The kernel may assign this many PIDs between two checks."""


def first_pid(node: int) -> int:
    """Return the lowest PID of `node`."""
    return node << BITS


def origin_of(pid: int) -> int:
    """Return the node whose range contains `pid`; 0 for a PID that is local to each node."""
    return pid >> BITS


def claim_range(node: int) -> None:
    """Make this kernel assign PIDs from the range of `node`."""
    highest = first_pid(node) + RANGE
    if NODE.exists():  # a kernel without the patch lacks the file
        NODE.write_text(f"{node}\n")
    if int(HIGHEST.read_text()) != highest:
        HIGHEST.write_text(f"{highest}\n")
        LAST.write_text(f"{first_pid(node) + secrets.randbelow(RANGE - 2 * SPARE)}\n")
    if FIRST.exists():  # set last: pid_first must be below pid_max, or no process could fork
        FIRST.write_text(f"{first_pid(node)}\n")


def reserve(pids: Collection[int]) -> None:
    """Have this kernel skip these PIDs of its range, and no others."""
    if RESERVED.exists():
        write_bytes(RESERVED, ",".join(str(pid % RANGE) for pid in pids).encode() + b"\n")


_widenings = 0
"""The number of callers that need a PID from the range of a higher node."""


@contextlib.contextmanager
def any_pid(node: int, pid: int) -> Iterator[None]:
    """Allow this kernel to assign `pid`, from any range, within the context."""
    global _widenings  # noqa: PLW0603
    if pid < first_pid(node) + RANGE:
        yield
        return
    _widenings += 1
    HIGHEST.write_text(f"{MOST}\n")
    try:
        yield
    finally:
        _widenings -= 1
        if not _widenings:
            HIGHEST.write_text(f"{first_pid(node) + RANGE}\n")


def is_in_use(number: int) -> bool:
    """Return whether the kernel would refuse to give a new process this PID.

    A thread, a process group or a session may have the number, and F_SETOWN accepts any of them.
    The number of a reaped process also stays in use for a moment after it has left /proc.
    """
    with closing_fd(os.eventfd(0)) as fd:
        try:
            fcntl.fcntl(fd, fcntl.F_SETOWN, number)
        except ProcessLookupError:
            return False
    return True


async def maintain_range(node: int) -> None:
    """Set the kernel's PID counter back before it leaves the range, until cancelled."""
    limit = first_pid(node) + RANGE - SPARE
    # An ssid that was killed may have left pid_max raised.
    HIGHEST.write_text(f"{first_pid(node) + RANGE}\n")
    wraps, before, last = FIRST.exists(), -1, 0
    while True:
        # No event reports the counter.
        await (IDLE_MODE.wait_poll(IDLE_POLL_S) if wraps and last == before else tick(POLL_S))
        before, last = last, int(read_record(LAST))
        if last >= limit or last < first_pid(node):
            logger.info("PID allocation wraps around; the last PID was %d", last)
            LAST.write_text(f"{first_pid(node)}\n")

# SPDX-License-Identifier: GPL-2.0-or-later
"""Calls in which a process waits while it is moved: when each is to end (native/criu/waits.h)."""

from __future__ import annotations

import contextlib
import os
import time
from pathlib import Path

from ssi.node.migration.clocks import Clocks
from ssi.node.smallfiles import read_text, write_bytes

NAME = "waits.img"
"""A line for each: the thread, the end of its wait in nanoseconds, -1 for none, and the function of
the kernel in which it waits."""

RESTARTED = 219
"""The call by which the kernel goes on with one that was interrupted: restart_syscall."""

_NANOSLEEP, _POLL, _FUTEX, _CLOCK_NANOSLEEP = 35, 7, 202, 230
_MOST_CLOCKS = 16


def _read(folder: Path) -> list[list[str]]:
    try:
        return [line.split() for line in read_text(folder / NAME).splitlines()]
    except FileNotFoundError:
        return []


def find_functions(folder: Path) -> dict[int, str]:
    """Return in which function of the kernel each thread was waiting."""
    return {int(thread): function for thread, _, function in _read(folder)}


def find_restarted(function: str, first: int) -> int:
    """Return the call that is restarted, by where it waits and its first argument; 0 if unknown."""
    if "nanosleep" in function:
        return _CLOCK_NANOSLEEP if first < _MOST_CLOCKS else _NANOSLEEP
    return _POLL if "poll" in function else _FUTEX if "futex" in function else 0


def limit(thread: int, nanoseconds: int) -> int:
    """Return how long a thread is to wait at most in the call that is held: it may have moved."""
    path = f"/proc/{thread}/wait_left_ns"
    with contextlib.suppress(OSError):
        left = int(read_text(path))
        if 0 <= left < nanoseconds:
            return left
        # For its next node: the kernel does not know that it waits.
        write_bytes(path, b"%d" % nanoseconds, 0)
    return nanoseconds


def leave(folder: Path, clocks: Clocks) -> None:
    """Have the ends be by the clock of the process, which shows this now."""
    _shift(folder, clocks.monotonic - time.time_ns())


def arrive(folder: Path, clocks: Clocks) -> None:
    """Have the ends be by the clock of the cluster: these are those of the process now."""
    _shift(folder, time.time_ns() - clocks.monotonic)


def _shift(folder: Path, by: int) -> None:
    lines = _read(folder)
    for line in lines:
        if int(line[1]) >= 0:
            line[1] = str(int(line[1]) + by)
    if lines:
        write_bytes(folder / NAME, os.fsencode("".join(f"{' '.join(line)}\n" for line in lines)))

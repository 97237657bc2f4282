# SPDX-License-Identifier: GPL-2.0-or-later
"""The deadlines of the calls in which a moving process waits (native/criu/waits.c)."""

from __future__ import annotations

import os
import time
from pathlib import Path

from ssi.node.base.smallfiles import read_text, write_bytes
from ssi.node.migration.criu.clocks import Clocks

NAME = "waits.img"
"""A line for each call: the thread, the end of its wait in nanoseconds, -1 for none, and the kernel
function in which the thread waits."""

RESTARTED = 219
"""The call by which the kernel resumes an interrupted call: restart_syscall."""

_NANOSLEEP, _POLL, _FUTEX, _CLOCK_NANOSLEEP = 35, 7, 202, 230
_MOST_CLOCKS = 16


def _read(directory: Path) -> list[list[str]]:
    try:
        return [line.split() for line in read_text(directory / NAME).splitlines()]
    except FileNotFoundError:
        return []


def find_functions(directory: Path) -> dict[int, str]:
    """Return in which function of the kernel each thread was waiting."""
    return {int(thread): function for thread, _, function in _read(directory)}


def find_restarted(function: str, first: int) -> int | None:
    """Return the restarted call, by its kernel function and first argument, if known."""
    if "nanosleep" in function:
        return _CLOCK_NANOSLEEP if first < _MOST_CLOCKS else _NANOSLEEP
    return _POLL if "poll" in function else _FUTEX if "futex" in function else None


def leave(directory: Path, clocks: Clocks) -> None:
    """Convert the deadlines to the clock of the process, which reads `clocks` now."""
    _shift(directory, clocks.monotonic - time.time_ns())


def arrive(directory: Path, clocks: Clocks) -> None:
    """Convert the deadlines to the clock of the cluster; the process reads `clocks` now."""
    _shift(directory, time.time_ns() - clocks.monotonic)


def _shift(directory: Path, by: int) -> None:
    lines = _read(directory)
    for line in lines:
        if int(line[1]) >= 0:
            line[1] = str(int(line[1]) + by)
    if lines:
        write_bytes(directory / NAME, os.fsencode("".join(f"{' '.join(line)}\n" for line in lines)))

# SPDX-License-Identifier: GPL-2.0-or-later
"""Describes whether a virtual node is running, idle or stopped on its host."""

from __future__ import annotations

import enum
import os
from collections.abc import Iterable, Sequence

from ssi.common.wire import Value

_TICKS = os.sysconf("SC_CLK_TCK")
_USED = slice(11, 15)
"""The CPU times of a process and its exited children, among the stat fields after the name."""


class Doing(enum.StrEnum):
    """The state of a node's processes at one moment."""

    IDLE = "idle"
    RUNNABLE = "runnable"  # on a CPU, or waiting for one
    HELD = "held"  # stopped by a signal or a debugger, or waiting for the host's disk


class Activity(Value):
    """One sample of a node's activity."""

    doing: Doing
    cpu_s: float
    """The CPU time that the node has used since its boot."""


def sum_cpu_s(stats: Iterable[Sequence[str]]) -> float:
    """Return the CPU time of processes, given the fields of each one's stat after the name."""
    return sum(int(ticks) for fields in stats for ticks in fields[_USED]) / _TICKS

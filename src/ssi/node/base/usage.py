# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads and sets a process's resource usage, so that the totals survive a migration.

image/kernel/patches/ghosts.patch adds the call. On a stock kernel these functions do nothing.
"""

from __future__ import annotations

import ctypes
import struct
from collections.abc import Sequence
from typing import Annotated

from ssi.common import uapi
from ssi.node.base.libc import syscall

RUSAGE = struct.Struct("=5q24x2q8x2q24x2q")
"""The fields of struct rusage that Linux fills."""

Usage = Sequence[Annotated[int, range(2**63)]]
"""User and system time in microseconds, the peak of memory, and six counters; empty if unknown."""

_NONE = (0,) * 9
_PEAK = 2
_MILLION = 10**6
_SYS_PRCTL = 157  # x86-64


def parse_usage(data: bytes) -> Usage:
    """Return the usage in a struct rusage."""
    user_s, user_us, system_s, system_us, *rest = RUSAGE.unpack(data)
    return [user_s * _MILLION + user_us, system_s * _MILLION + system_us, *rest]


def _pack(usage: Usage) -> bytes:
    user, system, *rest = usage if len(usage) == len(_NONE) else _NONE
    return RUSAGE.pack(*divmod(user, _MILLION), *divmod(system, _MILLION), *rest)


def raise_usage(pid: int, own: Usage, children: Usage) -> tuple[Usage, Usage]:
    """Raise the usage of a process and of its reaped children to at least these; return the old."""
    both = ctypes.create_string_buffer(_pack(own) + _pack(children), 2 * RUSAGE.size)
    try:
        syscall(_SYS_PRCTL, uapi.PR_RAISE_USAGE, pid, both, 0, 0)
    except OSError:
        return (), ()
    return parse_usage(both.raw[: RUSAGE.size]), parse_usage(both.raw[RUSAGE.size :])


def read_usage(pid: int) -> tuple[Usage, Usage]:
    """Return the usage of a process, which may be a zombie, and of its reaped children."""
    return raise_usage(pid, (), ())


def read_total(pid: int) -> Usage:
    """Return the usage that wait4 would report for a process."""
    pairs = enumerate(zip(*read_usage(pid), strict=True))
    return [max(pair) if index == _PEAK else sum(pair) for index, pair in pairs]


def raise_total(pid: int, total: Usage) -> None:
    """Make wait4 report at least `total` for a process."""
    if total:
        pairs = enumerate(zip(total, read_usage(pid)[1], strict=False))
        own = [both if index == _PEAK else both - theirs for index, (both, theirs) in pairs]
        raise_usage(pid, own, ())

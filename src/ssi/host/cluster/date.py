# SPDX-License-Identifier: GPL-2.0-or-later
"""The date that the supervisor puts into logs and messages. In a replay, it is virtual."""

from __future__ import annotations

import time
from collections.abc import Callable

_sources: list[Callable[[], int]] = [time.time_ns]


def use_source(read_ns: Callable[[], int]) -> None:
    """Choose this process's date, once, at its start."""
    _sources.append(read_ns)


def read_date() -> float:
    """Return the seconds since 1970."""
    return _sources[-1]() / 1e9


def read_date_us() -> int:
    """Return the microseconds since 1970."""
    return _sources[-1]() // 1000

# SPDX-License-Identifier: GPL-2.0-or-later
"""The last words of tests/programs/clocks.c."""

from __future__ import annotations

from pathlib import Path

SOURCES = Path("/sys/devices/system/clocksource/clocksource0")
BY_CALLS = "0 of 9 clocks need no system call"


def predict_readings() -> str:
    """Return what the program says in a node of this host."""
    has_tsc = "tsc" in (SOURCES / "available_clocksource").read_text().split()
    return "9 of 9 clocks need no system call" if has_tsc else BY_CALLS

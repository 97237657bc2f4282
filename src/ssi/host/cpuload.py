# SPDX-License-Identifier: GPL-2.0-or-later
"""Measures how idle the host's CPUs are."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

FULL, IDLE = 0.1, 0.5
"""The idle shares of an overloaded CPU and of a lightly loaded CPU."""

TICKS = os.sysconf("SC_CLK_TCK")
_IDLE = slice(3, 5)
"""In /proc/stat: idle, and waiting for a disk."""


def read_idle() -> dict[int, int]:
    """Return how long each CPU has been idle, in ticks."""
    lines = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    return {
        int(name[3:]): sum(map(int, fields[_IDLE]))
        for name, *fields in lines
        if name.startswith("cpu") and name != "cpu"
    }


def find_free(shares: Mapping[int, float]) -> tuple[int, set[int]]:
    """Return the idlest CPU and the overloaded CPUs to relieve, given idle shares."""
    free = max(shares, key=shares.__getitem__)
    full = {one for one, share in shares.items() if share < FULL}
    return free, full if shares[free] > IDLE else set()

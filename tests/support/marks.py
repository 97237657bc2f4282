# SPDX-License-Identifier: GPL-2.0-or-later
"""Marks of tests."""

from __future__ import annotations

import pytest

from ssi.host.paths import TOP


def slowly(*values: object) -> list[object]:
    """Return parameters that only `make test-all` tries."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]


def is_short(item):
    """Return whether `make test` runs this test."""
    if item.get_closest_marker("slow"):
        return False
    boots = item.path.parent in {TOP / "tests/cluster", TOP / "tests/machines"}
    return bool(item.get_closest_marker("short")) or not boots

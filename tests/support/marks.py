# SPDX-License-Identifier: GPL-2.0-or-later
"""Marks of tests."""

from __future__ import annotations

import pytest

from ssi.host.paths import TOP
from support.clusters import DRIVER

SOAK_S = 3600


def slowly(*values: object) -> list[object]:
    """Return parameters that only `make test-all` tries."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]


def in_soak(*values: object) -> object:
    """Return the parameters of a long repetition, which only `make soak` runs."""
    return pytest.param(*values, marks=[pytest.mark.soak, pytest.mark.timeout(SOAK_S)])


def only_with(driver: str) -> pytest.MarkDecorator:
    """Return a mark that skips a test of one driver's details if the tests use another driver."""
    return pytest.mark.skipif(DRIVER.name != driver, reason=f"needs TEST_DRIVER={driver}")


def is_short(item):
    """Return whether `make test` runs this test."""
    if item.get_closest_marker("slow"):
        return False
    boots = item.path.parent in {TOP / "tests/cluster", TOP / "tests/machines"}
    return bool(item.get_closest_marker("short")) or not boots

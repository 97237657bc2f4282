# SPDX-License-Identifier: GPL-2.0-or-later
"""Marks of tests."""

from __future__ import annotations

import pytest


def slowly(*values: object) -> list[object]:
    """Return parameters that only `make check-slow` tries."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]

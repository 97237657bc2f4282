# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds a small set of faults with which a test still fails. This module does no I/O."""

from __future__ import annotations

import functools
from collections.abc import Callable


def shrink(faults: frozenset[int], fails: Callable[[frozenset[int]], bool]) -> frozenset[int]:
    """Return a subset that fails, but no longer does if any one of its faults is left out.

    `faults` must fail. Each trial is a whole run, so none is repeated.
    """
    fails = functools.cache(fails)
    size = len(faults)
    while faults:
        order = sorted(faults)
        parts = (order[at : at + size] for at in range(0, len(order), size))
        smaller = next(filter(fails, map(faults.difference, parts)), None)
        if smaller is not None:
            faults = smaller
        elif size > 1:
            size = (min(size, len(faults)) + 1) // 2
        else:
            break
    return faults

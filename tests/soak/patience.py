# SPDX-License-Identifier: GPL-2.0-or-later
"""Waiting that tells a hang from a slow host."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from support.clusters import DRIVER

PATIENCE_S = 120
"""The seconds of an idle host after which a wait is a hang, unless the nodes are emulated."""
LOOK_S = 1.0
LEAST_SHARE = 0.1
FOR_EVER_S = PATIENCE_S / LEAST_SHARE
"""The timeout of a single command: the patience on the slowest host."""


class Violation(AssertionError):
    """The cluster has broken a promise; each argument is one finding."""


def require(violations: Iterable[str]) -> None:
    """Raise a Violation if there are any."""
    if found := list(violations):
        raise Violation(*found)


def count_fairly(passed_s: float, load: float, cpus: int) -> float:
    """Return the seconds that count of one look: none of a standstill, a share under load."""
    return min(passed_s, 2 * LOOK_S) * max(LEAST_SHARE, cpus / max(load, cpus))


def wait_for_none(missing: Callable[[], Iterable[str]], what: str) -> float:
    """Wait until `missing` yields nothing; return the seconds that were counted.

    What it yields at the patience's end is a violation.
    """
    waited_s, before = 0.0, time.monotonic()
    while found := list(missing()):
        if waited_s > PATIENCE_S * DRIVER.features.slowness:
            raise Violation(*(f"waited in vain until {what}: {one}" for one in found))
        time.sleep(LOOK_S)
        now, load = time.monotonic(), float(Path("/proc/loadavg").read_text().split()[0])
        waited_s += count_fairly(now - before, load, os.cpu_count() or 1)
        before = now
    return waited_s

# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's share of the CPU, which must not shrink with each busy program that waits for ssid."""

from __future__ import annotations

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor

NICE = -10
"""The weight of nine processes with niceness 0."""


def raise_priority() -> None:
    """Favour the calling thread over the users' processes; no child or new thread inherits it."""
    with contextlib.suppress(PermissionError):  # a test runs as a user
        os.sched_setscheduler(0, os.SCHED_OTHER | os.SCHED_RESET_ON_FORK, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, NICE)


def make_executor(threads: int | None = 1, name: str = "") -> ThreadPoolExecutor:
    """Return an executor with ssid's priority: the loop may wait for Python's lock in a thread."""
    return ThreadPoolExecutor(threads, name, raise_priority)

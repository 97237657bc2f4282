# SPDX-License-Identifier: GPL-2.0-or-later
"""Keeps all processes of a replay on one CPU of the host, and away from other replays.

Only one of these processes runs at a time, and a handover to another CPU takes several times as
long as a context switch.
"""

from __future__ import annotations

import contextlib
import os
import random
import time

from ssi.host.cpuload import TICKS, find_free, read_idle
from ssi.host.processes import list_descendants

POLL_S = 0.5


class Affinity:
    """The CPU of this process and its descendants. The choice has no effect on the run."""

    def __init__(self) -> None:
        self._all = os.sched_getaffinity(0)
        self._idle, self._checked_s = read_idle(), time.monotonic()
        self._bind(random.choice([*self._all]))

    def _bind(self, cpu: int) -> None:
        self._cpu = cpu
        for pid in os.getpid(), *list_descendants(os.getpid()):
            # The process may have exited, or the host may refuse.
            with contextlib.suppress(OSError):
                for thread in os.listdir(f"/proc/{pid}/task"):
                    os.sched_setaffinity(int(thread), {cpu})

    def check(self) -> None:
        """Now and then, move from a full CPU to an idle one."""
        if (passed_s := time.monotonic() - self._checked_s) < POLL_S:
            return
        before, self._idle, self._checked_s = self._idle, read_idle(), time.monotonic()
        measured = self._all & before.keys() & self._idle.keys()
        shares = {one: (self._idle[one] - before[one]) / (passed_s * TICKS) for one in measured}
        free, full = find_free(shares) if shares else (0, set())
        # Two replays on one CPU must not both move. A lone one loses little by moving.
        if self._cpu in full and random.getrandbits(1):
            self._bind(free)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The clocks of a moving process, which run on independently of the nodes' clocks.

CRIU restores a process in a time namespace of its own, and notes the clocks of the dumping node. A
process that has moved before has other clocks than that node.
"""

from __future__ import annotations

import time

from ssi.common.wire import Natural, Record
from ssi.node.base.smallfiles import read_text

SECOND = 10**9


class ClockReadings(Record):
    """The readings of a process's clocks at one moment, in nanoseconds."""

    monotonic: Natural
    boot: Natural
    real: Natural
    """The real time of the cluster."""

    def now(self) -> ClockReadings:
        """Return the readings, advanced to the present."""
        real = time.time_ns()
        passed = max(0, real - self.real)
        return ClockReadings(self.monotonic + passed, self.boot + passed, real)


def read_clocks(pid: int) -> ClockReadings:
    """Return the clocks of a process; raises OSError."""
    ahead = {"monotonic": 0, "boottime": 0}
    for line in read_text(f"/proc/{pid}/timens_offsets").splitlines():
        name, seconds, nanoseconds = line.split()
        ahead[name] = int(seconds) * SECOND + int(nanoseconds)
    monotonic = time.clock_gettime_ns(time.CLOCK_MONOTONIC) + ahead["monotonic"]
    boot = time.clock_gettime_ns(time.CLOCK_BOOTTIME) + ahead["boottime"]
    return ClockReadings(monotonic, boot, time.time_ns())

# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's load, and the processes that cause the load."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import time
from collections.abc import Collection

from ssi.node.base.pids import RANGE
from ssi.node.base.processes import HZ, PAGES, STATE, THREADS, count_ran_s, list_pids, state_of
from ssi.node.base.smallfiles import read_text
from ssi.node.services.leveller.choice import YOUNG_S, Job, Load

PAGE_KIB = 4
STAT = 4096
QUIET = 0.1
"""A share of all CPUs: below this use, the meter examines no process."""

KEPT, NEW = 5 / 8, 3 / 8
"""How an average goes on from one look to the next."""

VIRTUAL = "User Mode Linux"
LOOP = 20000
TRIES = 20
REFERENCE_S = 0.0002
"""The time that the loop takes on a CPU of speed 1."""


@dataclasses.dataclass(slots=True)
class Process:
    """A process of the userland, as last seen."""

    pid: int
    file: int
    """The process's stat file, which stays open: each further read is one call."""
    first_s: float = 0.0
    seen_s: float = 0.0
    ran_s: float = 0.0
    wanted: float = 0.0
    memory_mib: int = 0

    def look(self, now_s: float) -> None:
        """Update the process's figures; raises OSError when the process is gone."""
        fields = os.pread(self.file, STAT, 0).decode(errors="replace").rpartition(")")[2].split()
        ran_s = count_ran_s(fields)
        # A process that waits for a CPU would use a whole CPU.
        want = 1.0 if fields[STATE] == "R" else 0.0
        if self.seen_s:
            want = max(want, (ran_s - self.ran_s) / max(now_s - self.seen_s, 1 / HZ))
            # An arriving process gets the time that it has used on other nodes at once.
            want = min(want, int(fields[THREADS]))
            want = KEPT * self.wanted + NEW * want
        else:
            self.first_s = now_s
        self.wanted, self.ran_s, self.seen_s = want, ran_s, now_s
        self.memory_mib = int(fields[PAGES]) * PAGE_KIB // 1024


def measure_speed() -> float:
    """Return how fast a CPU of this node is.

    Virtual nodes share the CPUs of one host; they would measure only the host's other work.
    """
    if VIRTUAL in read_text("/proc/cpuinfo"):
        return 1.0
    best = float("inf")
    for _ in range(TRIES):
        start_time = time.perf_counter()
        for _ in range(LOOP):
            pass
        best = min(best, time.perf_counter() - start_time)
    return round(REFERENCE_S / best, 2)


def parse_meminfo(text: str) -> tuple[int, int]:
    """Return how much memory there is, and would be free without swap, in MiB.

    The kernel counts cached files as available memory, even while it swaps programs out.
    """
    parts = (line.partition(":") for line in text.splitlines())
    fields = {name: int(rest.split()[0]) for name, _, rest in parts}
    swapped = fields.get("SwapTotal", 0) - fields.get("SwapFree", 0)
    return fields["MemTotal"] // 1024, max(0, fields["MemAvailable"] - swapped) // 1024


def parse_busy(text: str) -> tuple[int, int]:
    """Return how many ticks all CPUs have worked, and how many have passed."""
    ticks = [int(word) for word in text.partition("\n")[0].split()[1:9]]
    return sum(ticks) - ticks[3] - ticks[4], sum(ticks)


def has_ended(pid: int) -> bool:
    """Return whether a process has ended, even if its parent has not reaped it."""
    return state_of(pid) in "ZX"


class Meter:
    """Measures this node's load."""

    def __init__(self) -> None:
        self.speed = measure_speed()
        self.cpus = os.cpu_count() or 1
        self.processes: dict[int, Process] = {}
        self._ticks = parse_busy(read_text("/proc/stat"))
        self.measured_s = time.monotonic()
        self.load = self._measure()

    def look(self, hidden: Collection[int]) -> None:
        """Measure the load, without the `hidden` processes."""
        busy, passed = parse_busy(read_text("/proc/stat"))
        share = (busy - self._ticks[0]) / max(1, passed - self._ticks[1])
        self._ticks = busy, passed
        if share < QUIET and self.load.has_room:
            self.close()
        else:
            self._scan_processes(hidden)
        self.measured_s = time.monotonic()
        self.load = self._measure()

    @property
    def young(self) -> float:
        """The load of processes that have just begun, and may end in a moment.

        No process leaves or begins elsewhere because of this load; nodes that may send a process
        are told the whole load.
        """
        return sum(
            process.wanted
            for process in self.processes.values()
            if process.seen_s - process.first_s < YOUNG_S
        )

    def forget_ended(self, beginning: int) -> None:
        """Drop the load of processes that ended since the last look, and of process `beginning`.

        These processes may have had much of the memory, too.
        """
        wanting = [pid for pid, process in self.processes.items() if process.wanted]
        self._forget([pid for pid in wanting if pid == beginning or has_ended(pid)])
        self.load = self._measure()

    def close(self) -> None:
        """Stop watching all processes."""
        self._forget(set(self.processes))

    def _measure(self) -> Load:
        total, free = parse_meminfo(read_text("/proc/meminfo"))
        wanted = sum((process.wanted for process in self.processes.values()), 0.0)
        return Load(round(wanted, 2), self.cpus, self.speed, total, free)

    def _scan_processes(self, hidden: Collection[int]) -> None:
        now_s = time.monotonic()
        pids = {pid for pid in list_pids() if pid >= RANGE} - set(hidden)
        self._forget(self.processes.keys() - pids)
        for pid in pids:
            try:
                if pid not in self.processes:
                    file = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
                    self.processes[pid] = Process(pid, file)
                self.processes[pid].look(now_s)
            except (OSError, IndexError):
                self._forget({pid})

    def _forget(self, pids: Collection[int]) -> None:
        for pid in pids:
            if process := self.processes.pop(pid, None):
                with contextlib.suppress(OSError):
                    os.close(process.file)


def describe(process: Process, now_s: float, moved_s: float | None) -> Job:
    """Return the figures of a process that a choice needs; `moved_s` is its arrival time."""
    start_s = process.first_s if moved_s is None else moved_s
    return Job(
        process.pid, process.wanted, process.ran_s, now_s - start_s, process.memory_mib,
        has_moved=moved_s is not None,
    )  # fmt: skip

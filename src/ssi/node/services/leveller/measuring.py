# SPDX-License-Identifier: GPL-2.0-or-later
"""Measures this node's load, and each process's share of it, from the kernel's /proc."""

from __future__ import annotations

import collections
import dataclasses
import os
import time
from collections.abc import Collection

from ssi.node.base import processes as proc
from ssi.node.base.pids import RANGE, origin_of
from ssi.node.base.settings import name_hypervisor
from ssi.node.base.smallfiles import read_record, read_text
from ssi.node.services.leveller.choice import YOUNG_S, Job, Load

PAGE_KIB = 4
STAT = 4096
QUIET = 0.1
"""If the node uses less than this fraction of one CPU, the meter examines no process."""

KEPT = 5 / 8
"""The share of an average that is left after a second."""

FRESH_S = 0.04
"""A fork that has used less CPU time than this is probably on its way to an exec."""

LEAST = 0.01
"""A process that wants less than this fraction of a CPU counts as sleeping."""

GUESTS = 32
"""A load lists at most this many guests."""

LOOP = 20000
TRIES = 20
REFERENCE_S = 0.0002
"""The time that the loop takes on a CPU of speed 1."""


@dataclasses.dataclass(slots=True)
class MeasuredProcess:
    """The latest measurement of a process in the user environment."""

    pid: int
    file: int
    """The process's stat file, which stays open: each further read is one call."""
    first_s: float = 0.0
    seen_s: float = 0.0
    ran_s: float = 0.0
    wanted: float = 0.0
    memory_mib: int = 0
    name: str = ""
    parent: int = 0
    is_running: bool = False
    """Whether the process was runnable, or waiting for a disk or a GFS2 lock."""
    is_fork: bool = False

    def look(self, now_s: float) -> None:
        """Update the process's figures; raises OSError when the process is gone."""
        head, _, rest = os.pread(self.file, STAT, 0).decode(errors="replace").rpartition(")")
        fields = rest.split()
        ran_s = proc.count_ran_s(fields)
        # A process that waits for a CPU would use a whole CPU.
        want = 1.0 if fields[proc.STATE] == "R" else 0.0
        if self.seen_s:
            passed_s = max(now_s - self.seen_s, 1 / proc.HZ)
            # The CPU time of an arriving process jumps by what it has used on other nodes.
            want = min(max(want, (ran_s - self.ran_s) / passed_s), int(fields[proc.THREADS]))
            kept = min(KEPT**passed_s, self.age_s / (self.age_s + passed_s))
            want = kept * self.wanted + (1 - kept) * want
        else:
            self.first_s = now_s
        self.wanted, self.ran_s, self.seen_s = want, ran_s, now_s
        self.memory_mib = int(fields[proc.PAGES]) * PAGE_KIB // 1024
        self.name, self.parent = head.partition("(")[2], int(fields[proc.PARENT])
        self.is_running = fields[proc.STATE] in "RD"
        self.is_fork = bool(int(fields[proc.FLAGS]) & proc.PF_FORKNOEXEC)

    @property
    def age_s(self) -> float:
        """How long the meter had known the process at the last measurement."""
        return self.seen_s - self.first_s

    @property
    def is_worker(self) -> bool:
        """Whether the process is a fork that computes."""
        return self.is_fork and self.ran_s >= FRESH_S


def measure_speed() -> float:
    """Return how fast a CPU of this node is.

    Virtual nodes share the CPUs of one host; they would measure only the host's other work.
    """
    if name_hypervisor():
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


def count_runnable() -> int:
    """Return how many threads are on this kernel's run queues, without the caller."""
    return int(read_record("/proc/loadavg").split()[3].partition("/")[0]) - 1


class Meter:
    """Measures this node's load."""

    def __init__(self, node: int) -> None:
        self._node = node
        self.speed = measure_speed()
        self.cpus = os.cpu_count() or 1
        self.processes: dict[int, MeasuredProcess] = {}
        self._ticks = parse_busy(read_text("/proc/stat"))
        self._measure()

    def look(self, hidden: Collection[int]) -> None:
        """Measure the load, without the `hidden` processes."""
        busy, passed = parse_busy(read_text("/proc/stat"))
        share = (busy - self._ticks[0]) / max(1, passed - self._ticks[1])
        self._ticks = busy, passed
        if share * self.cpus < QUIET and self.load.has_room:
            self.close()
        else:
            self._scan_processes(hidden, ())
        self._measure()

    def glance(self, hidden: Collection[int]) -> None:
        """Measure the load as `look` does, but assume that old sleepers still sleep."""
        known = self.processes.values()
        asleep = {one.pid for one in known if one.wanted < LEAST and one.age_s >= YOUNG_S}
        self._scan_processes(hidden, asleep)
        self._measure()

    @property
    def young(self) -> float:
        """The load of processes that have just started, and may exit in a moment.

        This load causes no departure, but nodes that may send a process are told the full load.
        """
        known = self.processes.values()
        return sum(one.wanted for one in known if not describe(one, one.seen_s, None).is_rested)

    def close(self) -> None:
        """Stop watching all processes."""
        self._forget(set(self.processes))

    def _measure(self) -> None:
        total, free = parse_meminfo(read_record("/proc/meminfo"))
        wanted = sum((process.wanted for process in self.processes.values()), 0.0)
        self.load = Load(round(wanted, 2), self.cpus, self.speed, total, free, self._list_guests())
        self.measured_s = time.monotonic()

    def _list_guests(self) -> tuple[tuple[int, float], ...]:
        parts: dict[int, float] = collections.defaultdict(float)
        for process in self.processes.values():
            if process.wanted >= LEAST and (guest := self._find_guest(process)):
                parts[guest] += process.wanted
        busiest = sorted(parts, key=parts.__getitem__, reverse=True)[:GUESTS]
        return tuple((pid, round(parts[pid], 2)) for pid in busiest)

    def _find_guest(self, process: MeasuredProcess) -> int:
        """Return the process or its nearest ancestor with another home node; 0 if there is none."""
        for _ in self.processes:  # a reused PID could create a cycle
            if origin_of(process.pid) != self._node:
                return process.pid
            if process.parent not in self.processes:
                break
            process = self.processes[process.parent]
        return 0

    def _scan_processes(self, hidden: Collection[int], skipped: Collection[int]) -> None:
        now_s = time.monotonic()
        pids = {pid for pid in proc.list_pids() if pid >= RANGE} - set(hidden)
        self._forget(self.processes.keys() - pids)
        for pid in pids.difference(skipped):
            try:
                if pid not in self.processes:
                    file = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
                    self.processes[pid] = MeasuredProcess(pid, file)
                self.processes[pid].look(now_s)
            except (OSError, IndexError):
                self._forget({pid})

    def _forget(self, pids: Collection[int]) -> None:
        for pid in pids:
            if process := self.processes.pop(pid, None):
                os.close(process.file)


def describe(process: MeasuredProcess, now_s: float, moved_s: float | None) -> Job:
    """Return the figures of a process that a choice needs; `moved_s` is its arrival time."""
    start_s = process.first_s if moved_s is None else moved_s
    return Job(
        process.pid,
        process.wanted,
        process.ran_s,
        now_s - start_s,
        process.memory_mib,
        has_moved=moved_s is not None,
        is_worker=process.is_worker,
    )

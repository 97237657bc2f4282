# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads the resource usage of this node and its processes from the kernel's /proc, for monitors."""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Hashable

from ssi.common.samples import Process, Usage
from ssi.common.textfile import make_printable
from ssi.node.base.marks import read_mark
from ssi.node.base.pids import origin_of
from ssi.node.base.processes import PAGES, START, list_pids
from ssi.node.base.smallfiles import read_record, read_text
from ssi.node.process.local.rows import parse_row
from ssi.node.services.eventstream.ports import PortOwners
from ssi.node.services.leveller.measuring import PAGE_KIB, parse_busy, parse_meminfo
from ssi.node.userland.rootfs import ROOT_FS, UNMOUNTED, RootUsage

MAX_COMMAND = 256
SHORTEST_S, LONGEST_S = 1.0, 20.0
"""A rate over a shorter time is too noisy, and a rate over a longer time is out of date."""

_SECTOR = 512
_DISK = re.compile(r"(ubd|sd|vd)[a-z]+|nvme\d+n\d+")


class Rates:
    """Converts counters into rates per second."""

    def __init__(self) -> None:
        self._known: dict[Hashable, tuple[float, float, float]] = {}
        """Time, count and rate of each counter."""

    def update(self, name: Hashable, count: float, now_s: float) -> float:
        """Return the rate of a counter; a new counter has the rate 0."""
        then_s, before, rate = self._known.setdefault(name, (now_s, count, 0.0))
        if now_s - then_s >= SHORTEST_S:
            rate = max(0.0, count - before) / (now_s - then_s)
            self._known[name] = now_s, count, rate
        return rate

    def forget_old(self, now_s: float) -> None:
        """Forget the counters that have had no update for LONGEST_S."""
        self._known = {key: one for key, one in self._known.items() if now_s - one[0] < LONGEST_S}


def count_disk(diskstats: str) -> int:
    """Return the bytes that whole disks have read and written."""
    rows = (line.split() for line in diskstats.splitlines())
    return sum(int(row[5]) + int(row[9]) for row in rows if _DISK.fullmatch(row[2])) * _SECTOR


def count_network(devices: str, interface: str) -> int:
    """Return the bytes that an interface has received and sent."""
    rows = (line.replace(":", " ").split() for line in devices.splitlines())
    return sum(int(row[1]) + int(row[9]) for row in rows if row[0] == interface)


def _read_root() -> RootUsage:
    try:
        return ROOT_FS.read_usage()
    except OSError:  # the root file system may be unmounted or withdrawn
        return UNMOUNTED


class Sampler:
    """The sampler of one node, shared by all monitors."""

    def __init__(self, node: int, interface: str) -> None:
        self._node = node
        self._interface = interface
        self._rates = Rates()
        self._ports = PortOwners()

    def sample(self, hidden: set[int], pinned: set[int]) -> tuple[Usage, list[Process]]:
        """Take a sample. Call this in a thread: reading a process's memory may block on GFS2."""
        now_s = time.monotonic()
        self._rates.forget_old(now_s)
        processes = []
        self._ports.update(pids := set(list_pids()) - hidden)
        for pid in pids:
            with contextlib.suppress(OSError, ValueError, IndexError):  # the process has ended
                if origin_of(pid) and (process := self._read_process(pid, now_s, pinned)):
                    processes.append(process)
        return self._read_usage(now_s), processes

    def _read_usage(self, now_s: float) -> Usage:
        counts = (
            *parse_busy(read_record("/proc/stat")),
            count_disk(read_text("/proc/diskstats")),
            count_network(read_text("/proc/net/dev"), self._interface),
        )
        busy, passed, disk, network = (
            self._rates.update(name, count, now_s) for name, count in enumerate(counts)
        )
        total, free = parse_meminfo(read_record("/proc/meminfo"))
        return Usage(
            round(os.getloadavg()[0], 2),
            round(100 * busy / passed) if passed else 0,
            (total - free) << 10,
            total << 10,
            round(disk),
            round(network),
            *_read_root(),
        )

    def _read_process(self, pid: int, now_s: float, pinned: set[int]) -> Process | None:
        directory = f"/proc/{pid}"
        stat = read_record(f"{directory}/stat")
        uid = os.stat(directory).st_uid  # noqa: PTH116 - a Path would take as long as the call
        row = parse_row(stat, uid, read_record(f"{directory}/cmdline").encode())
        if row.ppid == os.getpid():
            return None  # a helper of ssid
        fields = stat.rpartition(")")[2].split()
        cpu = self._rates.update((pid, fields[START]), row.time_s, now_s)
        mark = read_mark(pid)
        return Process(
            pid,
            row.ppid,
            self._node,
            origin_of(pid),
            uid,
            row.state,
            round(100 * cpu),
            int(fields[PAGES]) * PAGE_KIB,
            pid in pinned,
            make_printable(row.command[:MAX_COMMAND]),
            mark.lineage if mark else 0,
            self._ports.list_of(pid),
        )

# SPDX-License-Identifier: GPL-2.0-or-later
"""On which processor of the host each node runs.

The kernel of a node and the programs on it are processes of the host that take turns at each
system call. On one processor that is a switch. On two the idle one has to be woken each time, and a
program takes up to four times as long to begin. A node can use no more than one processor anyway,
so all of it keeps to one, and goes to another when that is idle and its own has too much to do.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import os
import random
from collections.abc import Iterator, Mapping
from pathlib import Path

from ssi.host.uml.process import group_members

logger = logging.getLogger(__name__)

LOOK_S = 1.0
FULL, IDLE = 0.1, 0.5
"""Idle shares of a processor that has too much to do, and of one that has little to do."""
ALONE = 0.8
"""The share of its processor with which a node has nobody to get out of the way of."""

_TICKS = os.sysconf("SC_CLK_TCK")
_IDLE = slice(3, 5)
"""In /proc/stat: idle, and waiting for a disk."""
_USED, _USED_BY_ENDED = slice(11, 13), slice(13, 15)
"""In /proc/PID/stat, behind the name."""


class Processors:
    """Those of the host that this process may use."""

    def __init__(self) -> None:
        self._all = sorted(os.sched_getaffinity(0))
        random.shuffle(self._all)  # several clusters share them
        self._next = itertools.cycle(self._all)
        self._nodes: dict[int, int] = {}
        """By the process groups that they are."""

    def place(self, node: int, group: int) -> None:
        """Give a node, which is a process group, one of its own as far as there are enough."""
        self._nodes[group] = node
        _keep_to(group, next(self._next))

    def forget(self, group: int) -> None:
        """The node has ended."""
        self._nodes.pop(group, None)

    async def watch(self) -> None:
        """Have nodes go where there is room, until cancelled."""
        idle, used = _read_idle(), dict[int, int]()
        # A container may count them otherwise, or not tell of them.
        while len(told := [one for one in self._all if one in idle]) > 1:
            await asyncio.sleep(LOOK_S)
            before, idle = idle, _read_idle()
            shares = {one: (idle.get(one, 0) - before[one]) / (LOOK_S * _TICKS) for one in told}
            free, full = find_free(shares)
            earlier, used = used, self._read_used(full) if full else {}
            group = find_crowded({
                one: (used[one] - earlier[one]) / (LOOK_S * _TICKS)
                for one in used.keys() & earlier.keys()
            })  # fmt: skip
            if group:
                logger.info("node%d goes to processor %d of the host", self._nodes[group], free)
                _keep_to(group, free)
                used = {}

    def _read_used(self, processors: set[int]) -> dict[int, int]:
        """Return how long each node on these has run, in ticks."""
        found = {}
        for group in self._nodes:
            with contextlib.suppress(OSError):
                if os.sched_getaffinity(group) <= processors:
                    found[group] = sum(_list_used(group))
        return found


def find_free(shares: Mapping[int, float]) -> tuple[int, set[int]]:
    """Return which processor has room for a node of which others, given how idle each is."""
    free = max(shares, key=shares.__getitem__)
    full = {one for one, share in shares.items() if share < FULL}
    return free, full if shares[free] > IDLE else set()


def find_crowded(used: Mapping[int, float]) -> int:
    """Return which node goes, given the shares of full processors that they had; 0 if none."""
    crowded = [group for group, share in used.items() if share < ALONE]
    return max(crowded, key=used.__getitem__, default=0)


def _keep_to(group: int, processor: int) -> None:
    # What is begun meanwhile may have missed it: it is there at the second look.
    for _ in range(2):
        for pid in group_members(group):
            with contextlib.suppress(OSError):
                for thread in os.listdir(f"/proc/{pid}/task"):
                    os.sched_setaffinity(int(thread), {processor})


def _read_idle() -> dict[int, int]:
    """Return how long each processor has been idle, in ticks."""
    lines = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    return {
        int(name[3:]): sum(map(int, fields[_IDLE]))
        for name, *fields in lines if name.startswith("cpu") and name != "cpu"
    }  # fmt: skip


def _list_used(group: int) -> Iterator[int]:
    for pid in group_members(group):
        with contextlib.suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            yield sum(map(int, fields[_USED]))
            if pid == group:
                yield sum(map(int, fields[_USED_BY_ENDED]))

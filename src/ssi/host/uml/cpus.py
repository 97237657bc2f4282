# SPDX-License-Identifier: GPL-2.0-or-later
"""Binds each node to CPUs of the host.

A node's kernel and its programs are host processes that hand control to each other at every system
call. On one CPU, that is a context switch. On two, each handover must wake the idle CPU, and a
program takes up to four times as long to start. So the supervisor binds all of a node's processes
to as many CPUs as the node has. It rebinds a single-CPU node when its CPU is overloaded and another
is idle. Many nodes on one CPU run in time slices (uml-turns.patch).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import os
import random
import weakref
from collections.abc import Collection, Iterator, Mapping

from ssi.common import uapi
from ssi.common.nodes import FEW
from ssi.host.cpuload import TICKS, find_free, read_idle
from ssi.host.processes import group_members
from ssi.host.syscalls import memfd_create
from ssi.host.uml.activity import read_activity

logger = logging.getLogger(__name__)

POLL_S = 1.0
ROTATION_S = 0.1
ALONE = 0.8
"""A node that gets this share of its CPU has no competitor, and stays."""
RESTS = 0.02
"""Moving a node that uses less would not relieve its CPU, and would crowd the other one later."""
TURN_NS = 4_000_000


class Cpus:
    """Assigns the host CPUs that this process may use to the nodes."""

    def __init__(self, each: int = 1) -> None:
        """Each node has `each` CPUs."""
        self._each = each
        self._all = sorted(os.sched_getaffinity(0))
        random.shuffle(self._all)  # several clusters share the CPUs
        self._next = itertools.cycle(self._all)
        self._nodes: dict[int, int] = {}
        """Node numbers by process group, in the order in which they got a CPU from `_next`."""
        self._servers: dict[int, tuple[int, ...]] = {}
        self.turns = memfd_create("turns")
        """The file in which the kernels queue for their time slices."""
        weakref.finalize(self, os.close, self.turns)
        os.ftruncate(self.turns, uapi.UML_TURNS_SIZE)

    def _set_turn(self) -> None:
        # A node's CPU must not wait for a time slice while another of its CPUs spins on a lock that
        # it holds.
        is_crowded = self._each == 1 and len(self._nodes) > max(FEW, len(self._all))
        turn_ns = TURN_NS if is_crowded else 0
        os.pwrite(self.turns, uapi.uml_turns.pack(turn_ns), 0)

    @contextlib.contextmanager
    def binding(self, node: int, group: int, *servers: int, count: int = 0) -> Iterator[None]:
        """Bind a node's process group to CPUs during the block, exclusively if there are enough.

        The process groups in `servers` alternate with the node too, and so share its CPUs. `count`
        is the number of CPUs of a node that has fewer than the others.
        """
        self._nodes[group], self._servers[group] = node, servers
        try:
            self._set_turn()
            self._bind(group, set(itertools.islice(self._next, count or self._each)))
            yield
        finally:
            del self._nodes[group], self._servers[group]
            self._set_turn()

    def _bind(self, group: int, cpus: set[int]) -> None:
        for one in group, *self._servers[group]:
            _pin(one, cpus)

    async def rotate(self, nodes: Collection[int]) -> None:
        """Give booting nodes equal shares of too few CPUs, until cancelled.

        Of three nodes on two CPUs, one would be done early, and two would still share a CPU. So the
        node that was bound first goes to the CPU that an additional node would get, and so on.
        """
        count, cpus = len(nodes), len(self._all)
        while self._each == 1 and cpus < count <= FEW and count % cpus:
            await asyncio.sleep(ROTATION_S)
            groups = [group for group, node in self._nodes.items() if node in nodes]
            if len(groups) == count:
                self._nodes[groups[0]] = self._nodes.pop(groups[0])
                self._bind(groups[0], {next(self._next)})

    async def watch(self) -> None:
        """Rebind nodes from overloaded to idle CPUs, until cancelled."""
        idle, used = read_idle(), dict[int, float]()
        # A container's /proc/stat may number the CPUs differently, or omit them.
        while self._each == 1 and len(measured := [one for one in self._all if one in idle]) > 1:
            await asyncio.sleep(POLL_S)
            before, idle = idle, read_idle()
            shares = {one: (idle.get(one, 0) - before[one]) / (POLL_S * TICKS) for one in measured}
            free, full = find_free(shares)
            earlier, used = used, self._read_used(full) if full else {}
            group = find_crowded(
                {one: (used[one] - earlier[one]) / POLL_S for one in used.keys() & earlier.keys()}
            )
            if group:
                logger.info("node%d moves to CPU %d of the host", self._nodes[group], free)
                self._bind(group, {free})
                used = {}

    def _read_used(self, cpus: set[int]) -> dict[int, float]:
        """Return how long each node on `cpus` has run, in seconds."""
        found = {}
        for group in self._nodes:
            with contextlib.suppress(ProcessLookupError):
                if os.sched_getaffinity(group) <= cpus:
                    found[group] = read_activity(group).cpu_s
        return found


def find_crowded(used: Mapping[int, float]) -> int:
    """Return the process group to rebind, given each group's CPU share; 0 if none."""
    crowded = [group for group, share in used.items() if RESTS < share < ALONE]
    return max(crowded, key=used.__getitem__, default=0)


def _pin(group: int, cpus: set[int]) -> None:
    # The second pass catches processes that were forked during the first.
    for _ in range(2):
        for pid in group_members(group):
            # The process may have exited, or the host may refuse: a node also runs unbound.
            with contextlib.suppress(OSError):
                for thread in os.listdir(f"/proc/{pid}/task"):
                    os.sched_setaffinity(int(thread), cpus)

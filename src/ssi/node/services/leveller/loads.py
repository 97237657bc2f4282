# SPDX-License-Identifier: GPL-2.0-or-later
"""The loads of all nodes as they are known here: measured, heard, and expected."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection, Sequence

from ssi.common.errors import SsiError
from ssi.common.wire import Record
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.services.leveller import choice
from ssi.node.services.leveller.choice import Load
from ssi.node.services.leveller.gossip import Gossip, Rumor
from ssi.node.services.leveller.measuring import Meter, has_ended

GOSSIP_S = 1.0
SETTLES_S = 1.5
"""A node's measurement includes a process this long after the process was sent there."""


class Expected(Record):
    """A process that was sent to a node, which may not have seen it yet."""

    sent_s: float
    node: int
    wanted: float
    """CPUs that the process would use."""
    pid: int | None
    """For a new process, the local PID of the process or its ghost: the two end together."""


class SpreadLoads(Request[None], kind="loads"):
    loads: Sequence[Rumor]


class Loads:
    """The loads that this node knows."""

    def __init__(self, cluster: Cluster, ics: Ics) -> None:
        self.meter = Meter()
        self._cluster = cluster
        self._ics = ics
        self._gossip = Gossip(cluster.node)
        self._expected: list[Expected] = []
        ics.serve(SpreadLoads.answered_by(self._on_loads))

    @property
    def members(self) -> Collection[int]:
        """The nodes that may have work."""
        return self._cluster.state.view.members

    async def _on_loads(self, request: SpreadLoads, _: Call) -> None:
        self._gossip.merge(request.loads, time.monotonic())

    def put(self, node: int, load: Load) -> None:
        """Record the load that `node` has just reported."""
        self._gossip.put(node, load, time.monotonic())

    def expect(self, node: int, wanted: float, pid: int | None = None) -> None:
        """Count a process sent to `node` until that node can have seen it, or the process ends."""
        self._expected.append(Expected(time.monotonic(), node, wanted, pid))

    def forget_ended(self, beginning: int) -> None:
        """Drop the load of processes that ended since the last look, and of process `beginning`."""
        self.meter.forget_ended(beginning)
        self._expected = [
            one
            for one in self._expected
            if one.pid is None or not (one.pid == beginning or has_ended(one.pid))
        ]

    def list_all(self) -> dict[int, Load]:
        """Return the nodes' loads, including processes that are on their way."""
        self._gossip.put(self._cluster.node, self.meter.load, self.meter.measured_s)
        fresh = self._gossip.list_fresh(self.members, time.monotonic())
        loads = {node: news.load for node, news in fresh.items()}
        self._expected = [
            one
            for one in self._expected
            if one.node in fresh and fresh[one.node].seen_s < one.sent_s + SETTLES_S
        ]
        for one in self._expected:
            loads[one.node] = loads[one.node].add(one.wanted)
        return loads

    def find_least(self) -> int:
        """Return the node where one more process is served best."""
        own = self._cluster.node
        return choice.choose_place(1.0, 0, self.list_all(), own) or own

    async def run(self) -> None:
        """Send the known loads to one or two other nodes each second, until cancelled."""
        while True:
            await asyncio.sleep(GOSSIP_S)  # gossip is periodic
            self._gossip.put(self._cluster.node, self.meter.load, self.meter.measured_s)
            request = SpreadLoads(self._gossip.render(self.members, time.monotonic()))
            listeners = self._gossip.choose_listeners(self.members)
            await asyncio.gather(*(self._send(node, request) for node in listeners))

    async def _send(self, node: int, request: SpreadLoads) -> None:
        with contextlib.suppress(SsiError):
            await self._ics.ask(node, request, timeout_s=GOSSIP_S)

# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's estimate of all nodes' loads, from measurements, gossip and processes it has sent."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import Callable, Collection, Sequence

from ssi.common.errors import SsiError
from ssi.common.nodes import FEW
from ssi.common.wire import Record
from ssi.node.base.idle import IDLE_MODE, SLOWER
from ssi.node.base.pids import origin_of
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.services.leveller import choice
from ssi.node.services.leveller.choice import Load
from ssi.node.services.leveller.gossip import Gossip, Rumor
from ssi.node.services.leveller.measuring import Meter

GOSSIP_S = 1.0
IDLE = 0.5
"""The maximum load of a node that counts as idle."""
SETTLES_S = 1.5
"""A node's measurement includes a process this long after the process was sent there."""


class SentProcess(Record):
    """A process that was sent to a node, which may not have seen it yet."""

    sent_s: float
    node: int
    wanted: float
    """CPUs that the process would use."""
    pid: int | None
    """The PID, for a program that was started there and whose exit this node will see."""


class SpreadLoads(Request[Sequence[Rumor]], kind="loads"):
    """Sends the caller's known loads. A receiver that gossips rarely answers with its own."""

    loads: Sequence[Rumor]


class Loads:
    """Keeps the loads that this node knows, and gossips them to other nodes."""

    def __init__(self, cluster: Cluster, ics: Ics, is_away: Callable[[int], bool]) -> None:
        """`is_away` tells whether a process of this node runs on another node."""
        self.meter = Meter(cluster.node)
        self.measured = asyncio.Event()
        """Set after each periodic measurement."""
        self._is_away = is_away
        self._cluster = cluster
        self._ics = ics
        self._gossip = Gossip(cluster.node)
        self._expected: list[SentProcess] = []
        ics.serve(SpreadLoads.answered_by(self._on_loads))

    @property
    def members(self) -> Collection[int]:
        """The nodes that may have work."""
        return self._cluster.state.view.members

    @property
    def _is_idle(self) -> bool:
        """Whether this node gossips rarely, as all do while many joiners start their services."""
        is_idle = len(self.members) > FEW and self.meter.load.wanted < IDLE
        return bool(IDLE_MODE) or is_idle or len(self._cluster.state.view.events) > FEW

    async def _on_loads(self, request: SpreadLoads, _: Call) -> Sequence[Rumor]:
        self._gossip.merge(request.loads, time.monotonic())
        return self._render() if self._is_idle else ()

    def _put_own(self) -> None:
        seen_s = time.monotonic() if IDLE_MODE else self.meter.measured_s
        self._gossip.put(self._cluster.node, self.meter.load, seen_s, rests=self._is_idle)

    def _render(self) -> list[Rumor]:
        self._put_own()
        return self._gossip.render(self.members, time.monotonic())

    def put(self, node: int, load: Load) -> None:
        """Record the load that `node` has just reported."""
        self._gossip.put(node, load, time.monotonic())

    def expect(self, node: int, wanted: float, pid: int | None = None) -> None:
        """Count a process sent to `node` until that node can have seen it, or the process ends."""
        self._expected.append(SentProcess(time.monotonic(), node, wanted, pid))

    def forget(self, pid: int) -> None:
        """Stop counting a process, because it has exited."""
        self._expected = [one for one in self._expected if one.pid != pid]

    def list_all(self) -> dict[int, Load]:
        """Return the nodes' loads, with the jobs that this node has started and ended since."""
        own = self._cluster.node
        self._put_own()
        fresh = self._gossip.list_fresh(self.members, time.monotonic())
        self._expected = [
            one
            for one in self._expected
            if one.node in fresh and fresh[one.node].seen_s < one.sent_s + SETTLES_S
        ]
        counted = {one.pid for one in self._expected}

        def is_outdated(pid: int) -> bool:
            return pid in counted or (origin_of(pid) == own and not self._is_away(pid))

        loads = {node: news.load.without(is_outdated) for node, news in fresh.items()}
        for one in self._expected:
            loads[one.node] = loads[one.node].add(one.wanted)
        return loads

    def list_foreign(self) -> dict[int, Load]:
        """Return the nodes' loads as they would be if all of this node's jobs there ended."""
        fresh = self._gossip.list_fresh(self.members, time.monotonic()).items()
        own = self._cluster.node
        return {node: news.load.without(lambda pid: origin_of(pid) == own) for node, news in fresh}

    def find_least(self) -> int:
        """Return the best node for one more process."""
        own = self._cluster.node
        cordons = self._cluster.state.view.cordons
        loads = {node: load for node, load in self.list_all().items() if node not in cordons}
        return choice.choose_place(1.0, 0, loads, own) or own

    async def run(self) -> None:
        """Send the known loads to one or two other nodes after each `measured`, until cancelled."""
        rests = True
        for turn in itertools.count(1):
            await self.measured.wait()
            self.measured.clear()
            rested, rests = rests, self._is_idle
            if rested and rests and not IDLE_MODE and turn % SLOWER:
                continue
            request = SpreadLoads(self._render())
            listeners = self._gossip.choose_listeners(self.members, is_idle=bool(IDLE_MODE))
            await asyncio.gather(*(self._send(node, request) for node in listeners))

    async def _send(self, node: int, request: SpreadLoads) -> None:
        # Any error counts as lost gossip, which the next round replaces.
        with contextlib.suppress(SsiError):
            rumors = await self._ics.ask(node, request, timeout_s=GOSSIP_S)
            self._gossip.merge(rumors, time.monotonic())

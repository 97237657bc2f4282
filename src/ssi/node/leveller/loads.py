# SPDX-License-Identifier: GPL-2.0-or-later
"""The loads of all nodes as they are known here: measured, heard, and expected."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import time
from collections.abc import Collection

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.leveller import choice
from ssi.node.leveller.choice import Load
from ssi.node.leveller.gossip import Gossip, Told
from ssi.node.leveller.measuring import Meter, has_ended

TELL_S = 1.0
SETTLES_S = 1.5
"""A node's measurement includes a process this long after the process was sent there."""


@dataclasses.dataclass(frozen=True, slots=True)
class Expected:
    """A process that was sent to a node, which may not have seen it yet."""

    sent_s: float
    node: int
    wanted: float
    """Processors that the process would use."""
    pid: int | None
    """For a new process, the local PID of the process or its ghost: the two end together."""


class Loads:
    """The loads that this node knows."""

    def __init__(self, cluster: Cluster, ics: Ics) -> None:
        self.meter = Meter()
        self._cluster = cluster
        self._ics = ics
        self._gossip = Gossip(cluster.node)
        self._expected: list[Expected] = []
        ics.serve("loads", self._hear)

    @property
    def members(self) -> Collection[int]:
        """The nodes that may have work."""
        state = self._cluster.known
        return state.view.members if state else ()

    async def _hear(self, call: Call) -> Message:
        told = [wire.load(Told, one) for one in wire.get_objects(call.body, "loads")]
        self._gossip.hear(told, time.monotonic())
        return {}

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
        self._gossip.put(self._cluster.node, self.meter.load, self.meter.looked_s)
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
            await asyncio.sleep(TELL_S)  # gossip is periodic
            self._gossip.put(self._cluster.node, self.meter.load, self.meter.looked_s)
            words = {"loads": self._gossip.render(self.members, time.monotonic())}
            listeners = self._gossip.choose_listeners(self.members)
            await asyncio.gather(*(self._tell(node, words) for node in listeners))

    async def _tell(self, node: int, words: Message) -> None:
        with contextlib.suppress(SsiError):
            await self._ics.ask(node, "loads", words, within_s=TELL_S)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The access of monitors that run on the host: all requests go to the supervisor."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from ssi.common import wire
from ssi.common.errors import NodeLost, SsiError
from ssi.common.nodes import parse_node
from ssi.common.wire import Message
from ssi.host.cluster.client.asking import connect, converse
from ssi.host.cluster.client.running import running
from ssi.host.cluster.requests import Add, Facts, Fault, Net, Remove, Request, Status
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.net.faults import Faults, parse_faults
from ssi.monitor.access import Access, ClusterEnded, HostFacts, OnOutput


class HostAccess(Access):
    """Commands run as root on the lowest node that is up."""

    def __init__(self, place: ClusterPlace) -> None:
        self.name = f"cluster {place.id}"
        self.place = place
        self._changing_faults = asyncio.Lock()

    async def run(self, argv: Sequence[str], on_output: OnOutput, *, turn: int = 0) -> None:
        try:
            status = await self._request(Status())
        except SsiError as error:
            raise ClusterEnded(f"{self.name} has ended") from error
        if status.get("paused"):
            raise NodeLost(status["paused"])
        ready = [node["node"] for node in status["nodes"] if node["state"] == "ready"]
        if not ready:
            raise NodeLost("no node is up")
        async with running(self.place, ready[turn % len(ready)], argv) as command:
            async for data in command.read():
                on_output(data)

    async def follow_host(self, on_facts: Callable[[HostFacts], None]) -> None:
        async with connect(self.place) as line:
            await converse(line, Facts(), lambda facts: on_facts(wire.load(HostFacts, facts)))

    async def control(self, verb: str, *arguments: str) -> None:
        if verb == "fault":
            await self._request(Fault([arguments]))
            return
        if verb != "net":
            nodes = [parse_node(text) for text in arguments]
            await self._request({"add": Add, "rm": Remove}[verb](nodes))
            return
        async with self._changing_faults:
            now = Faults.from_json((await self._request(Net())).get("faults"))
            await self._request(Net(parse_faults(arguments, now).to_json()))

    async def _request(self, request: Request) -> Message:
        async with connect(self.place) as line:
            return await converse(line, request, lambda _: None, notices=False)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The feed: the events and samples that ssid writes to a monitor, an object of JSON a line.

Any node serves the feed of the whole cluster. No node takes samples while no monitor reads.
"""

from __future__ import annotations

import asyncio
import contextlib
import time

from ssi.common import wire
from ssi.common.errors import SsiError, UsageError
from ssi.common.samples import EVERY_S, Process, Usage
from ssi.common.wire import Message
from ssi.node.cluster import Cluster
from ssi.node.ics.ics import Call, Ics
from ssi.node.local import LocalServer, Output, Request
from ssi.node.monitor.sampler import Sampler
from ssi.node.smallfiles import read_record
from ssi.node.space import ProcessSpace
from ssi.node.state.timeline import Timeline
from ssi.node.state.view import View

SILENT_S = 2.0
"""A sample goes without a node that takes longer to answer."""

AT_ONCE = 30
"""Processes in one message between nodes."""


class Feed:
    """The applet api-feed, and this node's answers to the feeds of other nodes."""

    def __init__(self, interface: str, cluster: Cluster, ics: Ics, space: ProcessSpace) -> None:
        self._cluster = cluster
        self._ics = ics
        self._space = space
        self._sampler = Sampler(cluster.node, interface)
        self._sampling: asyncio.Task[tuple[Usage, list[Process]]] | None = None
        self._readers: set[int] = set()
        """The processes that read a feed here; samples omit these processes."""
        ics.serve("sample", self._answer_sample)
        space.places.on_arrival.append(self._note_move)

    def register(self, server: LocalServer) -> None:
        """Have `server` answer by this applet."""
        server.serve("api-feed", self._run)

    def _note_move(self, pid: int, former: int) -> None:
        name = "a process"
        with contextlib.suppress(OSError):  # the process has ended already
            name = read_record(f"/proc/{pid}/comm").strip()
        self._cluster.propose(
            "timeline", "move",
            pid=pid, name=name, node=self._cluster.node, former=former, time=time.time(),
        )  # fmt: skip

    async def _run(self, request: Request, output: Output) -> int:
        """Write a line after each event, and each EVERY_S, until the reader goes."""
        if request.argv[1:] not in {("events",), ("samples",)}:
            raise UsageError("api-feed events|samples")
        seen = 0
        self._readers.add(request.pid)
        try:
            while True:
                state = await self._cluster.wait_known()
                events = [event for event in state.timeline.events if event.number > seen]
                seen = events[-1].number if events else seen
                line: Message = {"life": state.view.life, "events": events}
                if request.argv[1] == "samples":
                    line["sample"] = await self._collect(state.view)
                await output.write(wire.encode(line))
                await self._wait_news(state.timeline)
        finally:
            self._readers.discard(request.pid)

    async def _wait_news(self, known: Timeline) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EVERY_S):
                await self._cluster.changes.wait_for(
                    lambda: self._cluster.state.timeline is not known
                )

    async def _collect(self, view: View) -> Message:
        """Return a Sample; only the monitor checks the nodes' figures."""
        nodes = sorted(view.nodes)
        answers = await asyncio.gather(*map(self._ask, nodes))
        return {
            "view": view.number, "init_node": view.init_node or 0,
            "nodes": [
                {"node": node, "state": view.state_of(node), "usage": usage}
                for node, (usage, _) in zip(nodes, answers, strict=True)
            ],
            "processes": [process for _, processes in answers for process in processes],
        }  # fmt: skip

    async def _ask(self, node: int) -> tuple[Message | None, list[Message]]:
        processes = []
        try:
            async with asyncio.timeout(SILENT_S), self._ics.call(node, "sample") as stream:
                while part := await stream.receive():
                    processes += wire.get_objects(part, "processes")
                answer = await stream.answer()
            processes += wire.get_objects(answer, "processes")
            return wire.get_object(answer, "usage"), processes
        except (SsiError, TimeoutError):
            return None, []  # monitors show the node as down, or as silent

    async def _answer_sample(self, call: Call) -> Message:
        # One thread at most, however long the root stands still.
        if self._sampling is None or self._sampling.done():
            places = self._space.places
            hidden = places.hidden | places.arriving | self._readers | {self._space.launcher.pid}
            work = asyncio.to_thread(
                self._sampler.sample, hidden, self._space.pinning.list_pinned()
            )
            self._sampling = asyncio.create_task(work)
        usage, processes = await asyncio.shield(self._sampling)
        for start in range(AT_ONCE, len(processes), AT_ONCE):
            await call.send({"processes": processes[start : start + AT_ONCE]})
        return {"usage": usage, "processes": processes[:AT_ONCE]}

# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's answers to testers and debuggers: faults, pauses, and ssid's tasks."""

from __future__ import annotations

import asyncio
import functools
import itertools
import logging
from collections.abc import Awaitable, Callable

from ssi.common import wire
from ssi.common.errors import Busy, NodeLost, SsiError, TimedOut
from ssi.common.hostmessages import Inject, ListTasks, NodeFaults, OrderReply
from ssi.common.line import Line
from ssi.common.tagged import Dispatcher, Tagged
from ssi.host.cluster.answers import ControlAnswer, TaskStacks
from ssi.host.cluster.faults import Injected, find_target
from ssi.host.cluster.requests import Fault, GetStacks, Pause, Steer
from ssi.host.cluster.supervisor.livenode import LiveNode
from ssi.host.cluster.supervisor.pausing import DEBUGGER, SNAPSHOT, USER
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.net.faults import FaultChange, Faults, Heal
from ssi.host.net.switch import Network

logger = logging.getLogger(__name__)

INJECT_S = 90.0
"""A slow disk's last request may take a minute."""
TASKS_S = 10.0


class TestBedServer:
    """Serves its share of the control socket's requests.

    One request at a time changes the faults, and a node's faults never reach its next boot. One
    client at most steers the pauses, and its pause ends with its connection.
    """

    def __init__(
        self, supervisor: Supervisor, requests: Dispatcher[[Line], Awaitable[ControlAnswer | None]]
    ) -> None:
        self._supervisor = supervisor
        self._pausing = supervisor.pausing
        self._network = Faults()
        self._given: list[tuple[str | None, FaultChange, LiveNode | None]] = []
        """The changes since the last healing, each with its block and the boot that it is for."""
        self._injecting = asyncio.Lock()
        self._serials = itertools.count(1)
        self._replies: dict[tuple[int, int], OrderReply | None] = {}
        """By node and serial number; None while the reply is awaited."""
        self._steerer = ""
        supervisor.lines.chores.on(OrderReply, self._on_reply)
        requests.on(Fault, self._fault)
        requests.on(Pause, self._pause)
        requests.on(Steer, self._steer)
        requests.on(GetStacks, self._tasks)

    @property
    def injected(self) -> Injected:
        """The faults in force. A node's own faults end with its boot."""
        living = self._supervisor.nodes.values()
        nodes = {one.number: one.faults for one in living if one.faults != NodeFaults()}
        return Injected(self._network, nodes)

    def _on_reply(self, reply: OrderReply, live: LiveNode) -> None:
        if (live.number, reply.serial) in self._replies:
            self._replies[live.number, reply.serial] = reply
            self._supervisor.changes.notify()

    async def _order(self, live: LiveNode, make: Callable[[int], Tagged], timeout_s: float) -> str:
        """Send a node the order that `make` returns for a serial number; return the reply."""
        self._pausing.refuse(unless=SNAPSHOT)
        supervisor, node, serial = self._supervisor, live.number, next(self._serials)
        self._replies[node, serial] = None
        live.virtual.line.post(make(serial))
        await supervisor.changes.wait_within(
            timeout_s, lambda: bool(self._replies[node, serial]) or live.member.is_gone
        )
        if reply := self._replies.pop((node, serial)):
            if reply.failed:
                raise SsiError(f"node{node}: {reply.text}")
            return reply.text
        if live.member.is_gone:
            raise NodeLost(f"node{node} was lost during the request")
        raise TimedOut(
            f"node{node}: ssid has not answered in {timeout_s:.0f} s",
            hint=f"if its event loop stands still, `ssi logs {node}` shows where",
        )

    async def _tasks(self, request: GetStacks, _: Line) -> TaskStacks:
        return TaskStacks(
            await self._order(self._supervisor.find(request.node), ListTasks, TASKS_S)
        )

    async def _fault(self, request: Fault, _: Line) -> Injected:
        async with self._injecting:
            old = self.injected
            try:
                await self._obey(request)
            finally:
                now = self.injected
                if now != old:
                    logger.info("faults: %s", "; ".join(now.render()) or "none")
                    self._supervisor.changes.notify()
        return now

    async def _obey(self, request: Fault) -> None:
        living, old = self._supervisor.nodes, self.injected
        given = [
            (block, change, live)
            for block, change, live in self._given
            if (not block or block != request.block) and living.get(find_target(change)) is live
        ]
        earlier = [Heal(), *(change for _, change, _ in given)] if request.block else []
        await self._inject(old, functools.reduce(Injected.after, [*earlier, *request.changes], old))
        for change in request.changes:
            if isinstance(change, Heal) and not request.block:
                given.clear()
            given.append((request.block, change, living.get(find_target(change))))
        self._given = given

    async def _inject(self, old: Injected, new: Injected) -> None:
        supervisor = self._supervisor
        changed = [supervisor.find(n) for n in {*old.nodes, *new.nodes} if old.of(n) != new.of(n)]
        for live in changed:
            faults = new.of(live.number)
            if (faults.disk_fails or faults.disk_delay_ms) and not supervisor.spec.data_mib:
                raise SsiError("the nodes have no data disks", hint="ssi start --data 1G")
            if faults != NodeFaults() and not live.member.is_ready:
                raise Busy(f"node{live.number} boots or leaves")
        if new.network != old.network:
            await supervisor.switch.apply(new.network, Network.TEST)
            self._network = new.network
        for live in changed:
            before, live.faults = live.faults, new.of(live.number)
            try:
                await self._order(live, functools.partial(Inject, faults=live.faults), INJECT_S)
            except TimedOut:
                raise  # the node may still obey
            except SsiError:
                live.faults = before
                raise

    def _check_calm(self) -> None:
        """Raise Busy if a pause would break a deadline of the host, or disturb another client."""
        if self._steerer:
            raise Busy(f"{self._steerer} is at work on the cluster")
        state = self._supervisor.state
        if state.starts or not all(member.is_ready for member in state.members.values()):
            raise Busy("a node boots or leaves", hint="try again in a moment")

    async def _pause(self, request: Pause, _: Line) -> ControlAnswer:
        if request.paused:
            self._check_calm()
            await self._pausing.hold(USER)
        else:
            await self._pausing.release(USER)
            self._pausing.refuse()
        logger.info("the cluster %s", "is paused" if request.paused else "goes on")
        return ControlAnswer()

    async def _steer(self, request: Steer, line: Line) -> None:
        self._check_calm()
        if request.debugged:
            self._pausing.refuse()
        holder = self._steerer = DEBUGGER if request.debugged else SNAPSHOT
        try:
            await line.send(ControlAnswer())
            async for message in line.messages():
                if wire.load(Pause, message).paused:
                    await self._pausing.hold(holder, request.debugged or 0)
                else:
                    await self._pausing.release(holder)
                await line.send(ControlAnswer())
        finally:
            self._steerer = ""
            await self._pausing.release(holder)

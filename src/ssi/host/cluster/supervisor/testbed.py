# SPDX-License-Identifier: GPL-2.0-or-later
"""Serves the requests of tests and debuggers: faults, pauses, and ssid's stack traces."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import itertools
import logging
from collections.abc import Awaitable, Callable, Collection, Iterator

from ssi.common import wire
from ssi.common.errors import Busy, NodeLost, SsiError, TimedOut
from ssi.common.events import EventKind
from ssi.common.hostmessages import (
    CorruptFile,
    CountFailedFsyncs,
    CountRequests,
    FileTail,
    Inject,
    ListTasks,
    NodeFaults,
    OrderReply,
    SendLogs,
    SendTails,
)
from ssi.common.line import Line
from ssi.common.tagged import Dispatcher, Tagged
from ssi.host.cluster.answers import ControlAnswer, TaskStacks
from ssi.host.cluster.faults import (
    BYPASS_WARNING,
    FailFsync,
    FillDisk,
    Injected,
    SpoilDisk,
    TearWrites,
    explain_futility,
    find_target,
)
from ssi.host.cluster.requests import CollectLogs, Corrupt, Fault, GetStacks, Pause, Steer
from ssi.host.cluster.supervisor.livenode import LiveNode
from ssi.host.cluster.supervisor.pausing import DEBUGGER, SNAPSHOT, USER
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.cluster.supervisor.timeline import HostTimeline
from ssi.host.net.faults import FaultChange, Faults, Heal
from ssi.host.net.switch import Network
from ssi.host.remote.placement import MAIN

logger = logging.getLogger(__name__)

INJECT_S = 90.0
"""A slow disk's last request may take a minute."""
TASKS_S = 10.0
MOST_TAILS = 256
LOGS_S, TAILS_S = 1.0, 10.0
"""The longest delays of a crash, with the quickest driver."""


@dataclasses.dataclass(slots=True, eq=False)
class _Given:
    """A change of the faults that is currently in force."""

    block: str | None
    change: FaultChange
    live: LiveNode | None
    """The incarnation that first received the change; None for the network."""
    hits: int | None = None
    """The number of packets on its links, or of requests to its disk, before the change."""

    @property
    def outlasts_boot(self) -> bool:
        """Whether the change applies to the node's next incarnation too."""
        return bool(self.block) and not isinstance(self.change, FailFsync)


def _note_tail(tail: FileTail, live: LiveNode) -> None:
    if len(live.tails) < MOST_TAILS:
        live.tails.append(tail)


class TestBedServer:
    """Serves the control socket's requests for faults, pauses and stack traces.

    Only one request at a time changes the faults. Only the faults of a named block apply to a
    node's next incarnation. At most one client has a Steer session, and its pause ends when it
    disconnects.
    """

    def __init__(
        self, supervisor: Supervisor, requests: Dispatcher[[Line], Awaitable[ControlAnswer | None]]
    ) -> None:
        self._supervisor = supervisor
        self._pausing = supervisor.pausing
        self._network = Faults()
        self._given: list[_Given] = []
        """The changes since the faults were last healed."""
        self._ever_run: set[int] = set()
        self._must_warn = supervisor.spec.warns_of_bypass
        self.timeline = HostTimeline(supervisor)
        self._injecting = asyncio.Lock()
        self._serials = itertools.count(1)
        self._replies: dict[tuple[int, int], OrderReply | None] = {}
        """By node and serial number; None while the reply is awaited."""
        self._steerer = ""
        supervisor.lines.chores.on(OrderReply, self._on_reply)
        supervisor.lines.chores.on(FileTail, _note_tail)
        supervisor.lines.on_boot = self._on_boot
        requests.on(Fault, self._fault)
        requests.on(CollectLogs, self._collect_logs)
        requests.on(Corrupt, self._corrupt)
        requests.on(Pause, self._pause)
        requests.on(Steer, self._steer)
        requests.on(GetStacks, self._tasks)

    @property
    def injected(self) -> Injected:
        """The faults in force."""
        living = self._supervisor.nodes.values()
        nodes = {one.number: one.faults for one in living if one.faults != NodeFaults()}
        return Injected(self._network, nodes)

    def _on_reply(self, reply: OrderReply, live: LiveNode) -> None:
        if (live.number, reply.serial) in self._replies:
            self._replies[live.number, reply.serial] = reply
            self._supervisor.changes.notify()

    async def _order(self, live: LiveNode, make: Callable[[int], Tagged], timeout_s: float) -> str:
        """Send a node the request that `make` returns for a serial number; return the reply."""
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
            hint=f"if its event loop is blocked, `ssi logs {node}` shows where",
        )

    async def _tasks(self, request: GetStacks, _: Line) -> TaskStacks:
        return TaskStacks(
            await self._order(self._supervisor.find(request.node), ListTasks, TASKS_S)
        )

    async def _collect_logs(self, _: CollectLogs, __: Line) -> ControlAnswer:
        await asyncio.gather(*map(self._ask_for_logs, self._supervisor.nodes.values()))
        return ControlAnswer()

    async def _ask_for_logs(self, live: LiveNode) -> None:
        if self._supervisor.spec.follows_logs and live.member.is_ready:
            with contextlib.suppress(SsiError):
                await self._order(live, SendLogs, LOGS_S * self._supervisor.state.slowness)

    async def prepare_crash(self, nodes: Collection[int]) -> None:
        """Collect what the crash of these nodes would lose: their logs, and their appends."""

        async def prepare(live: LiveNode) -> None:
            faults = live.faults
            if faults.tear_seed is not None and faults.tear_tail != "lost" and live.member.is_ready:
                try:
                    await self._order(live, SendTails, TAILS_S * self._supervisor.state.slowness)
                except SsiError as error:
                    logger.warning("node%d loses its appends completely: %s", live.number, error)
            await self._ask_for_logs(live)

        living = self._supervisor.nodes
        await asyncio.gather(*(prepare(living[node]) for node in living.keys() & {*nodes}))

    async def _corrupt(self, request: Corrupt, _: Line) -> ControlAnswer:
        node, path, offset, count = dataclasses.astuple(request)
        live = self._find_ready(node)
        await self._order(live, lambda serial: CorruptFile(serial, path, offset, count), INJECT_S)
        self.timeline.add(EventKind.FAULT, node, f"node{node}: {path} corrupted at {offset}")
        return ControlAnswer()

    def _find_ready(self, node: int) -> LiveNode:
        live = self._supervisor.find(node)
        if not live.member.is_ready:
            raise Busy(f"node{node} is booting or shutting down")
        return live

    def _sum_up(self) -> Injected:
        """Return the combined faults of all changes in force, including nodes that are down."""
        living = self._supervisor.nodes
        changes = (
            one.change
            for one in self._given
            if one.outlasts_boot or living.get(find_target(one.change)) is one.live
        )
        return functools.reduce(Injected.after, changes, Injected())

    def _on_boot(self, live: LiveNode) -> None:
        self._ever_run.add(live.number)
        live.faults = self._sum_up().of(live.number)
        if live.faults != NodeFaults():
            live.virtual.line.post(Inject(0, live.faults))

    async def _fault(self, request: Fault, _: Line) -> Injected:
        async with self._injecting:
            old = self._sum_up()
            ended = [one for one in self._given if one.block and one.block == request.block]
            try:
                await self._obey(request, ended)
            finally:
                self._note(old, self._sum_up())
        rename = self._supervisor.spec.names.rename
        warnings = [*self._explain_new(request), *[await self._explain_ended(one) for one in ended]]
        return dataclasses.replace(self.injected, warnings=[*map(rename, filter(None, warnings))])

    def _note(self, old: Injected, new: Injected) -> None:
        if [*old.render()] != [*new.render()]:
            logger.info("faults: %s", "; ".join(new.render()) or "none")
        for node in sorted({0, *old.nodes, *new.nodes}):
            self.timeline.add_faults(node, [*old.only(node).render()], [*new.only(node).render()])

    def _explain_new(self, request: Fault) -> Iterator[str]:
        for change in request.changes:
            if any(Injected().after(change).render()):
                yield BYPASS_WARNING if self._must_warn else ""
                self._must_warn = False
                yield explain_futility(change, self._ever_run)
            elif request.block and not isinstance(change, Heal):
                yield "the fault's amount is zero, or rounds to zero"

    async def _count_hits(self, given: _Given) -> int | None:
        """Count a change's packets or requests; None if unknown, or if it caused a warning."""
        switch, alone = self._supervisor.switch, Injected().after(given.change)
        if not given.block or explain_futility(given.change, self._ever_run):
            return None
        if alone.network != Faults() and not switch.followers:
            return await switch.count_frames(alone.network)
        if isinstance(given.change, SpoilDisk | FailFsync) and any(alone.render()) and given.live:
            count = CountFailedFsyncs if isinstance(given.change, FailFsync) else CountRequests
            with contextlib.suppress(SsiError):  # the node has crashed
                return int(await self._order(given.live, count, TASKS_S))
        return None

    async def _explain_ended(self, given: _Given) -> str:
        """Return why a block has had no effect, or an empty string."""
        live = given.live
        if isinstance(given.change, TearWrites) and live:
            has_crashed = live.member.is_gone and not live.member.is_leaving
            why = f"no write was torn: node{live.number} has not crashed during the block"
            return "" if has_crashed else why
        if given.hits is None or given.hits != await self._count_hits(given):
            return ""
        if isinstance(given.change, FailFsync):
            return "no fsync has failed: no program synced such a file"
        if live:
            return "the fault affected no request: no program read from or synced that disk"
        way = " through `node.address`" if self._supervisor.spec.kind.has_interconnect else ""
        return f"the fault affected no packet: no program sent any on these links{way}"

    async def _obey(self, request: Fault, ended: Collection[_Given]) -> None:
        before = self._given
        given = [one for one in before if one not in ended]
        new = [_Given(request.block, change, self._check(change)) for change in request.changes]
        for one in new:
            one.hits = await self._count_hits(one)
            if one.live and one.live.member.is_gone:
                raise NodeLost(f"node{one.live.number} was lost during the request")
            given = [] if isinstance(one.change, Heal) and not request.block else [*given, one]
        self._given = given  # a node that boots meanwhile gets the new faults
        try:
            await self._inject({one.live.number for one in new if one.live})
        except TimedOut:
            raise  # the node may still apply the fault
        except SsiError:
            self._given = [one for one in before if one not in ended]
            raise

    def _check(self, change: FaultChange) -> LiveNode | None:
        """Return the incarnation that a change is for; raises SsiError if it is impossible."""
        node = find_target(change)
        faults = Injected().after(change).of(node)
        if faults == NodeFaults():
            return self._supervisor.nodes.get(node)
        live = self._find_ready(node)
        needs_disk = isinstance(change, SpoilDisk | TearWrites | FillDisk | FailFsync)
        if needs_disk and not self._supervisor.spec.data_mib:
            raise SsiError(
                "the nodes have no data disks",
                hint="start the cluster with data disks, for example `ssi start --data 1G`",
            )
        return live

    async def _inject(self, targets: Collection[int]) -> None:
        """Send the current faults to the switch and nodes; ignore lost nodes outside `targets`."""
        supervisor, new = self._supervisor, self._sum_up()
        if new.network != self._network:
            await supervisor.switch.apply(new.network, Network.TEST)
            self._network = new.network
        for live in list(supervisor.nodes.values()):
            if live.member.boot and live.faults != new.of(live.number):
                with contextlib.suppress(*(() if live.number in targets else (NodeLost,))):
                    await self._give(live, new.of(live.number))

    async def _give(self, live: LiveNode, faults: NodeFaults) -> None:
        before, live.faults = live.faults, faults
        try:
            await self._order(live, functools.partial(Inject, faults=faults), INJECT_S)
        except TimedOut:
            raise  # the node may still apply the fault
        except SsiError:
            live.faults = before
            raise

    def _check_calm(self) -> None:
        """Raise Busy if a pause would break a deadline of the host, or disturb another client."""
        if self._steerer:
            raise Busy(f"the cluster is in use by {self._steerer}")
        state = self._supervisor.state
        are_ready = all(member.is_ready for member in state.members.values())
        if state.starts or state.is_stopping or not are_ready:
            raise Busy("a node is booting or shutting down", hint="try again in a moment")

    async def _pause(self, request: Pause, _: Line) -> ControlAnswer:
        if request.paused:
            self._check_calm()
            await self._pausing.hold(USER)
        else:
            await self._pausing.release(USER)
            self._pausing.refuse()
        logger.info("the cluster %s", "is paused" if request.paused else "has resumed")
        return ControlAnswer()

    async def _steer(self, request: Steer, line: Line) -> None:
        self._check_calm()
        if request.debugged:
            self._pausing.refuse()
        holder = self._steerer = DEBUGGER if request.debugged else SNAPSHOT
        try:
            if request.debugged:  # or a replay would leave its moment while gdb loads
                await self._pausing.hold(holder, request.debugged)
            await line.send(ControlAnswer())
            async for message in line.messages():
                if wire.load(Pause, message).paused:
                    await self._pausing.hold(holder, request.debugged or 0)
                else:
                    await self._pausing.release(holder)
                await line.send(ControlAnswer())
        finally:
            self._steerer = ""
            debugged = self._supervisor.nodes.get(request.debugged or 0)
            if debugged and debugged.host == MAIN:
                self._supervisor.hosts.end_debugging(debugged.virtual.process.group)
            await self._pausing.release(holder)

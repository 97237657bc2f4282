# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads the nodes' control channels and fence agents' lines, and turns messages into events."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping

from ssi.common import hostmessages, wire
from ssi.common.errors import ProtocolError, UsageError
from ssi.common.hostmessages import Dying, Fence, FenceRecorded, Heard, Hello, PhaseReached
from ssi.common.tagged import Dispatcher, M
from ssi.host.cluster.date import read_date
from ssi.host.cluster.disks.space import describe_shortage
from ssi.host.cluster.driver import read_driver
from ssi.host.cluster.programlogs import mark_boot
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.cluster.supervisor.background import confined
from ssi.host.cluster.supervisor.decisions import detection, fencing, life, reports
from ssi.host.cluster.supervisor.decisions.machine import Apply
from ssi.host.cluster.supervisor.decisions.member import Member
from ssi.host.cluster.supervisor.decisions.state import State
from ssi.host.cluster.supervisor.livenode import LiveNode

logger = logging.getLogger(__name__)

DRAIN_S = 1.0

OTHER_VERSION = (
    "the ramdisk is from another version of ssi; run `ssi build all`, and start the cluster "
    "without -i or INITRD"
)


class ControlChannels:
    """Dispatches the nodes' messages to the state machine, or to the handlers in `chores`."""

    def __init__(
        self, state: State, apply: Apply, nodes: Mapping[int, LiveNode], place: ClusterPlace
    ) -> None:
        self._state = state
        self._apply = apply
        self._nodes = nodes
        self._place = place
        self._has_exact_date = read_driver(place).features.has_exact_date
        self.watchers: list[Callable[[int, str], None]] = []
        """Each is called with a node and the phase that the node reports."""
        self.on_boot: Callable[[LiveNode], None] = lambda _: None
        """Called when a node's first ssid listens, before it gets any other request."""
        self.chores = Dispatcher[[LiveNode], None]()
        """Handles the messages on which no decision depends."""
        self.chores.on(hostmessages.Heartbeat, lambda beat, node: node.note_heartbeat(beat))
        self.chores.on(hostmessages.Membership, lambda view, node: node.note_membership(view))
        self.chores.on(
            hostmessages.StreamMark, lambda at, node: node.streams.begin(at.mark.encode())
        )
        self._events = Dispatcher[[LiveNode], None]()
        self._events.on(Hello, self._on_hello)
        self._events.on(PhaseReached, self._on_phase)
        self._events.on(Heard, self._on_heard)
        self._events.on(Dying, self._on_dying)
        self._forward(hostmessages.RingChanged, reports.on_ring)
        self._forward(hostmessages.Held, reports.on_held)
        self._forward(hostmessages.Going, reports.on_going)
        self._forward(hostmessages.RootClean, reports.on_clean)
        self._forward(hostmessages.Trouble, reports.on_trouble)
        self._forward(hostmessages.NeedJournal, reports.on_no_journal)
        self._forward(hostmessages.JournalsAdded, reports.on_journals)
        self._forward(hostmessages.RootServed, reports.on_served)

    def _forward(self, kind: type[M], event: Callable[[State, Member, M], None]) -> None:
        self._events.on(kind, lambda message, node: self._apply(event, node.member, message))

    async def follow(self, node: LiveNode) -> int:
        """Read a node's lines until its kernel has exited; return the kernel's status."""
        async with asyncio.TaskGroup() as group:
            reading = [
                group.create_task(self._read_control_channel(node)),
                group.create_task(self._read_fence_line(node)),
            ]
            status = await node.virtual.process.wait()
            # The lines close with the kernel, but the node's last messages may be unread.
            await asyncio.wait(reading, timeout=DRAIN_S)
            for task in reading:
                task.cancel()
        return status

    async def _read_control_channel(self, node: LiveNode) -> None:
        async for message in node.virtual.line.messages():
            if self.chores.handles(message):
                with confined(f"the handler of a message from node{node.number}"):
                    _dispatch(self.chores, message, node)
            else:
                _dispatch(self._events, message, node)

    async def _read_fence_line(self, node: LiveNode) -> None:
        async for message in node.virtual.fence.messages():
            try:
                if "recorded" in message:
                    self._apply(fencing.on_recorded, node.member, wire.load(FenceRecorded, message))
                else:
                    self._apply(fencing.on_request, node.member, wire.load(Fence, message))
            except ProtocolError as error:
                logger.warning(
                    "rejected a message from node%d's fence agent: %s", node.number, error
                )

    def _on_hello(self, hello: Hello, node: LiveNode) -> None:
        if hello.node != node.number:
            raise ProtocolError("the hello message contains another node's number")
        if hello.version != hostmessages.PROTOCOL_VERSION:
            self._apply(life.on_dying, node.member, OTHER_VERSION)
            return
        if not hello.restarted:
            if hello.date and not self._has_exact_date:
                node.virtual.line.post(hostmessages.StepDate(read_date() - hello.date))
            self.on_boot(node)
        if self._state.spec.follows_logs:
            if not hello.restarted:
                mark_boot(self._place.programs_log(node.number))
            node.virtual.line.post(hostmessages.FollowLogs())
        self._apply(reports.on_hello, node.member, hello)
        if hello.restarted:
            node.health.note_restart(node.read_clock())
            node.streams.lose()

    def _on_phase(self, reached: PhaseReached, node: LiveNode) -> None:
        self._apply(reports.on_phase, node.member, reached)
        for watcher in self.watchers:
            watcher(node.number, reached.name)

    def _on_heard(self, report: Heard, witness: LiveNode) -> None:
        missed = detection.find_missed(self._state, witness.member, report)
        silent = {node: self._nodes[node].sample(len(self._nodes)) for node in missed}
        self._apply(detection.on_heard, witness.member, report, silent)

    def _on_dying(self, dying: Dying, node: LiveNode) -> None:
        reason, full_disk = dying.why[:400], describe_shortage(self._place.state)
        self._apply(life.on_dying, node.member, f"{reason}: {full_disk}" if full_disk else reason)


def _dispatch(to: Dispatcher[[LiveNode], None], message: wire.Message, node: LiveNode) -> None:
    try:
        to.dispatch(message, node)
    except (ProtocolError, UsageError) as error:
        logger.warning("rejected a message from node%d: %s", node.number, error)

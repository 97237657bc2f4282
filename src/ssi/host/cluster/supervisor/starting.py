# SPDX-License-Identifier: GPL-2.0-or-later
"""The order in which nodes start.

A few nodes boot together, and find each other. In a larger cluster each new ring costs the square
of the nodes, so joiners boot apart, a few at a time, and then all form one ring.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from ssi.common import totem
from ssi.common.errors import NodeLost, SsiError, TimedOut
from ssi.common.half import STORAGE_NODES
from ssi.common.hostmessages import Hold
from ssi.common.logfile import read_tail
from ssi.common.nodes import FEW, fold_nodes
from ssi.host.cluster.supervisor.member import Member, explain_panic
from ssi.host.net.datagram import render_datagram
from ssi.host.net.faults import Faults

if TYPE_CHECKING:
    from ssi.host.cluster.supervisor.supervisor import Supervisor

BOOT_S = 60.0
BOOT_EACH_S = 6.0
BOOTS_PER_CPU = 2


class Starting:
    """One start of some nodes."""

    def __init__(self, supervisor: Supervisor, nodes: Sequence[int], beside: int = 0) -> None:
        """`beside` counts other nodes that boot at the same time."""
        self._supervisor = supervisor
        self._nodes = nodes
        self._size = len(supervisor.members) + len(nodes)
        self._timeout_s = BOOT_S + BOOT_EACH_S * (self._size + beside)
        self._turns = {
            name: asyncio.Semaphore(BOOTS_PER_CPU * supervisor.hosts.count_cpus(name))
            for name in map(supervisor.hosts.name_of, nodes)
        }
        self._failures: dict[int, SsiError] = {}

    async def run(self) -> dict[int, SsiError]:
        """Start the nodes; return the joiners of a large cluster that have failed, and are dead.

        Raises the failure of any other node.
        """
        founders = 0 if self._supervisor.members else len(STORAGE_NODES)
        first = len(self._nodes) if self._size <= FEW else founders
        await self._start_together(self._nodes[:first])
        if joiners := self._nodes[first:]:
            await self._start_apart(joiners)
        if self._failures and not self._supervisor.members:
            raise self._failures[min(self._failures)]
        return self._failures

    async def _start_together(self, nodes: Sequence[int]) -> None:
        # Wait for all boots, or a failed boot would leave another node half started.
        boots = (self._supervisor.boot(node, self._timeout_s) for node in nodes)
        started: list[Member] = []
        for outcome in await asyncio.gather(*boots, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            started.append(outcome)

        def all_up_or_one_lost() -> bool:
            return not all(map(self._is_well, started)) or all(one.ready for one in started)

        await self._supervisor.pausing.wait_within(self._timeout_s, all_up_or_one_lost)
        # Check first the nodes that caused a failure.
        for member in sorted(started, key=self._is_well):
            if not (member.ready and self._is_well(member)):
                raise self._explain(member)

    async def _start_apart(self, nodes: Collection[int]) -> None:
        supervisor = self._supervisor
        supervisor.journals.ask_for(self._size)
        async with supervisor.switch.keeping_apart(nodes):
            async with asyncio.TaskGroup() as group:
                boots = [group.create_task(self._boot_apart(node)) for node in nodes]
            await supervisor.pausing.wait_within(
                self._timeout_s, lambda: not supervisor.journals.are_awaited
            )
        joiners = [member for boot in boots if (member := boot.result())]
        await self._mount_all(joiners)
        async with asyncio.TaskGroup() as group:
            for member in joiners:
                group.create_task(self._wait_up(member))

    async def _mount_all(self, joiners: Sequence[Member]) -> None:
        """Let no joiner's services slow the mounts and directories, which come one at a time."""

        def count_mounting() -> int:
            return sum(self._is_well(one) and not (one.is_held or one.ready) for one in joiners)

        for member in joiners:
            member.virtual.line.post(Hold(holds=True))
        await self._convene()
        while left := count_mounting():
            # A joiner that is stuck holds the others up only for a while.
            patience_s = self._timeout_s if left == len(joiners) else BOOT_S
            pausing = self._supervisor.pausing
            if not await pausing.wait_within(patience_s, lambda: count_mounting() < left):
                break
        for member in joiners:
            member.virtual.line.post(Hold(holds=False))

    async def _boot_apart(self, node: int) -> Member | None:
        """Boot a node until it has a ring of its own; return None if the node has failed."""
        async with self._turns[self._supervisor.hosts.name_of(node)]:
            try:
                member = await self._supervisor.boot(node, self._timeout_s)
            except SsiError as error:
                self._failures[node] = error
                return None
            await self._supervisor.pausing.wait_within(
                self._timeout_s, lambda: member.has_ring or not self._is_well(member)
            )
        if member.has_ring and self._is_well(member):
            return member
        await self._give_up(member)
        return None

    async def _convene(self) -> None:
        """Name all nodes to each corosync, which would send a join for each node that it learns."""
        supervisor = self._supervisor
        if supervisor.faults != Faults():
            return  # each corosync would wait for the nodes that it cannot hear
        members = [
            member
            for node, member in sorted(supervisor.members.items())
            if member.ring and node not in supervisor.switch.apart and not member.going
        ]
        nodes = [member.number for member in members]
        for member in members:
            if set(nodes) - set(member.ring):
                join = totem.render_invitation(member.number, member.ring_number, nodes)
                frame = render_datagram(member.number, totem.PORT, join)
                await supervisor.switch.send(member.number, frame)

    async def _wait_up(self, member: Member) -> None:
        await self._supervisor.pausing.wait_within(
            self._timeout_s, lambda: member.ready or not self._is_well(member)
        )
        if not (member.ready and self._is_well(member)):
            await self._give_up(member)

    async def _give_up(self, member: Member) -> None:
        self._failures[member.number] = self._explain(member)
        if self._supervisor.is_alive(member):
            await self._supervisor.crash([member.number])

    def _is_well(self, member: Member) -> bool:
        # Other nodes may wait for a troubled node that holds the lock of the first mount.
        return self._supervisor.is_alive(member) and not member.trouble

    def _explain(self, member: Member) -> SsiError:
        """Return why a node is not up."""
        node, place = member.number, self._supervisor.place
        logs = f"the node's logs are {place.logs}/node{node}.*"
        if not self._supervisor.is_alive(member):
            reason = member.why or member.virtual.cut_off or explain_panic(member.virtual.panic)
            reason = reason or read_tail(place.console_log(node)) or read_tail(place.uml_log(node))
            return NodeLost(f"node{node} died while it booted: {reason}", hint=logs)
        if member.trouble:
            return SsiError(f"node{node}: {member.trouble}", hint=logs)
        waits = (
            ""
            if member.phase != "ring"
            else (
                f": the node sees {fold_nodes(member.ring)} and waits for a node that has the root"
            )
        )
        return TimedOut(
            f"node{node} was not up after {self._timeout_s:.0f} s, but in phase "
            f"{member.phase!r}{waits}",
            hint=logs,
        )

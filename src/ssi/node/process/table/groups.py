# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver for process groups and sessions that have members on several nodes.

It sends the requests and polls the other nodes; lifecycle/peer.py makes the decisions.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Sequence

from ssi.common.errors import NodeLost, SsiError
from ssi.node.base.caller import Pid
from ssi.node.base.pids import origin_of
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.process.lifecycle import peer as life
from ssi.node.process.lifecycle.body import BodyPhase
from ssi.node.process.lifecycle.effects import Effect
from ssi.node.process.lifecycle.peer import GroupPeer
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.table.bodies import Bodies
from ssi.node.process.table.driver import Driver
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.process.table.parentproxies import ParentProxies
from ssi.node.process.table.recovery import Recovery

POLL_S = 10.0


class GroupsUsed(Request[None], kind="groups-used"):
    """Tells a home node that the calling node has members of these groups and sessions."""

    numbers: Sequence[Pid]


class GroupRenamed(Request[None], kind="groups-renamed"):
    """Reports that process `group` exits or migrates, and that its group's alias is `known_as`."""

    group: Pid
    known_as: Pid


class ListGroups(Request[Sequence[Pid]], kind="groups-list"):
    """Asks which of the calling node's groups and sessions have members on the receiver."""


class Groups(Driver[GroupPeer]):
    """Tracks this node's group and session IDs in use on other nodes, and theirs in use here."""

    def __init__(
        self,
        rpc: Rpc,
        ics: Ics,
        recovery: Recovery,
        bodies: Bodies,
        parent_proxies: ParentProxies,
        kernel: LocalKernel,
    ) -> None:
        super().__init__(GroupPeer, "peers", rpc, kernel)
        self._bodies = bodies
        self._parent_proxies = parent_proxies
        bodies.report_groups = self.report
        ics.serve(
            GroupsUsed.answered_by(self._answer_used),
            GroupRenamed.answered_by(self._answer_renamed),
        )
        recovery.serve(ListGroups.answered_by(self._answer_list))

    def _get_peer(self, node: int) -> Cell[GroupPeer]:
        return self.get(str(node)) or self.add(GroupPeer(str(node)))

    def _act(self, cell: Cell[GroupPeer], effect: Effect) -> None:
        del cell, effect  # Do.RESERVE
        numbers = (number for peer in self for number in (*peer.used, *peer.renamed))
        self._kernel.reserve(set(_select(self._rpc.node, numbers)))

    # -- on the members' node --------------------------------------------------------------------

    def _scan(self) -> set[int]:
        """Return the groups and sessions whose local members their home nodes may not find."""
        found = {body.pid for body in self._bodies.all if body.has_ghost_in_group}
        skipped = self._parent_proxies.pids | found
        numbers: set[int] = set()
        for pid in self._kernel.list_pids():
            if origin_of(pid) and pid not in skipped:
                numbers.update((self._kernel.group_of(pid), self._kernel.session_of(pid)))
        foreign = {number for number in numbers if origin_of(number) not in {0, self._rpc.node}}
        living = numbers.union(*(peer.used for peer in self))
        for peer in self.cells:
            if peer.now.renamed:
                self.apply(peer, life.on_scan, living)
        return foreign.union(*(peer.renamed.values() for peer in self))

    def renamed_to(self, known_as: int) -> set[int]:
        """Return the groups that also have the number `known_as`."""
        pairs = (pair for peer in self for pair in peer.renamed.items())
        return {group for group, number in pairs if number == known_as}

    async def report(self, pid: int = 0) -> None:
        """Report the groups and sessions that a body may have left behind to their home nodes.

        `pid` is a process that exits or migrates.
        """
        here = (body for body in self._bodies if body.pid and body.phase is not BodyPhase.OVER)
        renamed = [body for body in here if body.pid == pid != body.known_as]
        await self._report_numbers()
        for body in renamed:
            # The group's home node knows all members, but may be lost before the local members
            # exit.
            nodes = {self._rpc.node, origin_of(body.pid)}
            await self._rpc.ask_all(nodes, GroupRenamed(body.pid, body.known_as))

    async def _answer_renamed(self, request: GroupRenamed, _: Call) -> None:
        if home := origin_of(request.known_as):
            self.apply(self._get_peer(home), life.on_renamed, request.group, request.known_as)
            await self._report_numbers()

    async def _report_numbers(self) -> None:
        numbers = self._scan()
        for home in {origin_of(number) for number in numbers}:
            peer = self._get_peer(home)
            listings = peer.now.listings
            if new := _select(home, numbers - peer.now.reported):
                # A home node that is down asks when it rejoins.
                with contextlib.suppress(SsiError):
                    await self._rpc.insist(home, GroupsUsed(new))
                    self.apply(peer, life.on_reported, new, listings)

    async def _answer_list(self, _: ListGroups, call: Call) -> list[int]:
        used = _select(call.node, self._scan())
        self.apply(self._get_peer(call.node), life.on_list, used)
        return used

    # -- on the home node ------------------------------------------------------------------------

    def nodes_of(self, group: int) -> set[int]:
        """Return the nodes that have reported members of a group of this node."""
        return {int(peer.id) for peer in self if group in peer.used}

    async def _answer_used(self, request: GroupsUsed, call: Call) -> None:
        numbers = _select(self._rpc.node, request.numbers)
        self.apply(self._get_peer(call.node), life.on_used, numbers)

    async def ask(self, node: int) -> None:
        """Ask `node` which of this node's group and session IDs it uses."""
        peer = self._get_peer(node)
        self.apply(peer, life.on_ask)
        try:
            numbers = _select(self._rpc.node, await self._rpc.insist(node, ListGroups()))
        except NodeLost:
            numbers = []
        except SsiError:
            return  # the numbers stay reserved
        self.apply(peer, life.on_listed, numbers)

    async def run(self) -> None:
        """Free the numbers that other nodes no longer use, until cancelled."""
        await self.report()  # the previous ssid may have died before its report
        while True:
            await self.wait_for(lambda: any(peer.used for peer in self))
            await asyncio.sleep(POLL_S)
            await asyncio.gather(*(self.ask(int(peer.id)) for peer in self if peer.used))


def _select(home: int, numbers: Iterable[int]) -> list[int]:
    return [number for number in numbers if origin_of(number) == home]

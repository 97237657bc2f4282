# SPDX-License-Identifier: GPL-2.0-or-later
"""Locates processes. A PID identifies the home node, and the home node knows the body's node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from ssi.common.changes import Changes
from ssi.node.base.pids import origin_of
from ssi.node.process.lifecycle.body import Body
from ssi.node.process.lifecycle.ghost import GhostKind
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.transit import UNBORN, Transit, find_transit
from ssi.node.process.table.bodies import Bodies
from ssi.node.process.table.ghosts import Ghosts
from ssi.node.process.table.groups import Groups
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.process.table.parentproxies import ParentProxies


class Locator:
    """This node's knowledge of where processes are, and which of them are starting or migrating.

    `transit_of` returns all phases of a PID, and `locate` is the only way to wait for their end.
    Each migration removes only the phases that it has added, so a late cleanup cannot disturb a
    later migration.
    """

    def __init__(
        self,
        node: int,
        ghosts: Ghosts,
        bodies: Bodies,
        parent_proxies: ParentProxies,
        groups: Groups,
        kernel: LocalKernel,
    ) -> None:
        self.node = node
        self.kernel = kernel
        self._groups = groups
        self.ghosts = ghosts
        self.bodies = bodies
        self.parent_proxies = parent_proxies
        self.acted_s = 0.0
        """When ssid last made a call for a local process, which may have changed a remote one."""
        self._entered: dict[object, dict[int, Transit]] = {}
        """The phases that each migration has added. The others follow from the records."""
        self._ghost_pids: dict[object, Mapping[int, int]] = {}
        """The ghost PIDs that each arrival has announced, as its bodies get records only later."""
        self._changes = Changes()
        ghosts.on_event = bodies.on_event = self._changes.notify
        ghosts.locate = bodies.locate = self.locate
        self.kept: set[int] = set()
        """The helpers on which a migrating process depends: memory holders, and CRIU."""
        self.on_move: list[Callable[[int], Awaitable[None]]] = [groups.report]
        """Callbacks for a process that is about to arrive or leave."""
        self.on_arrival: list[Callable[[int, int], None]] = []
        """Callbacks that take the PID and the source node of each process that has moved here."""
        self.on_freeze: list[Callable[[str, Sequence[int]], Awaitable[None]]] = []
        """Callbacks that receive a migration's ID and the processes that it is about to freeze."""
        self.on_outcome: list[Callable[[str, int], None]] = []
        """Callbacks that receive a migration's ID and the node on which its processes resume."""

    async def notify_move(self, pid: int) -> None:
        """Tell the callbacks to forget where process `pid` was."""
        for callback in self.on_move:
            await callback(pid)

    async def notify_freeze(self, move: str, pids: Sequence[int]) -> None:
        """Tell the callbacks which processes `move` takes away; a later call may add some."""
        for callback in self.on_freeze:
            await callback(move, pids)

    def notify_outcome(self, move: str, node: int) -> None:
        """Tell the callbacks that the processes of `move` run on `node`; may be repeated."""
        for callback in self.on_outcome:
            callback(move, node)

    def notify_arrival(self, pid: int, former: int) -> None:
        """Tell the callbacks that process `pid` has come from node `former`."""
        for callback in self.on_arrival:
            callback(pid, former)

    def find(self, pid: int) -> int:
        """Return the node to ask about `pid`: this node if the process can only be here."""
        if ghost := self.ghosts.find(pid):
            return ghost.now.node
        if self.bodies.find(pid):
            return self.node
        return origin_of(pid) or self.node

    async def locate(self, pid: int, past: Transit, *, timeout_s: float | None = None) -> int:
        """Wait until `pid` is in none of the phases `past`, or for the timeout; then `find` it."""
        if past and self.transit_of(pid) & past:
            earlier = set(self.bodies.cells)

            def is_over() -> bool:
                # A later start counts only once it has the PID, as a busy node is always starting
                # some body.
                bodies = (one.now for one in self.bodies.cells if one.now.pid or one in earlier)
                return not self._find_transit(pid, bodies) & past

            await self._changes.wait_within(timeout_s, is_over)
        return self.find(pid)

    async def find_started(self, pids: Sequence[int]) -> Cell[Body] | None:
        """Return the first body among `pids`. A command may run before ssid learns of its start."""
        # A body whose PID was taken has a PID of this node, and looks like any local process.
        for pid in *pids, UNBORN:
            if not any(map(self.bodies.find, pids)) and not self.is_ghost(pid):
                await self.locate(pid, Transit.STARTING)
        return next(filter(None, map(self.bodies.find, pids)), None)

    def ghost_pid_of(self, pid: int) -> int:
        """Return the PID by which the home node knows a local, arriving or leaving process."""
        return self._map_ghost_pids().get(pid, pid)

    def other_groups_of(self, group: int) -> set[int]:
        """Return the PIDs that a group's leader has, or had, instead of its ghost's PID."""
        known = {body.pid: body.known_as for body in self.bodies if body.ends}
        known.update(self._map_ghost_pids())
        return {pid for pid in known if known[pid] == group != pid} | self._groups.renamed_to(group)

    def _map_ghost_pids(self) -> dict[int, int]:
        bodies = (body for body in self.bodies if body.runs or body.is_new or body.leaves)
        found = {body.pid: body.known_as for body in bodies if body.pid}
        for announced in self._ghost_pids.values():
            found.update(announced)
        return found

    def transit_of(self, pid: int) -> Transit:
        """Return the present phases of `pid` on this node."""
        return self._find_transit(pid, self.bodies)

    def _find_transit(self, pid: int, bodies: Iterable[Body]) -> Transit:
        ghost = self.ghosts.find(pid)
        is_known = (
            origin_of(pid) in {0, self.node} or self.only_holds_pid(pid) or self.bodies.find(pid)
        )
        found = find_transit(pid, ghost.now if ghost else None, bodies, is_unknown=not is_known)
        for phases in self._entered.values():
            found |= phases.get(pid, Transit.NONE)
        return found

    def begin_departure(self, move: object, pids: Iterable[int]) -> None:
        """Mark the processes that `move` takes away as LEAVING, until `end_transit`."""
        self._entered[move] = dict.fromkeys(pids, Transit.LEAVING)

    def expect(self, move: object, pids: Iterable[int], ghost_pids: Mapping[int, int]) -> None:
        """Mark the processes whose images `move` brings as EXPECTED, until `end_transit`."""
        self._entered[move] = dict.fromkeys(pids, Transit.EXPECTED)
        self._ghost_pids[move] = ghost_pids

    def begin_arrival(self, move: object, pids: Iterable[int], *, is_resumed: bool = False) -> None:
        """Mark the processes that `move` restores here, until `end_transit`.

        If a new ssid has resumed the arrival, they count as ARRIVING even on their home node.
        Their `migrate` may have returned, so the next migration must wait instead of being refused.
        """
        at_home = Transit.ARRIVING if is_resumed else Transit.RETURNING
        self._entered[move] = {
            pid: at_home if origin_of(pid) == self.node else Transit.ARRIVING for pid in pids
        }

    def end_transit(self, move: object) -> None:
        """Remove the phases that `move` has added, if any."""
        self._entered.pop(move, None)
        self._ghost_pids.pop(move, None)
        self._changes.notify()

    @property
    def restoring(self) -> set[int]:
        """The processes that are being restored here."""
        entered = (item for phases in self._entered.values() for item in phases.items())
        return {pid for pid, phase in entered if phase & Transit.RESTORING}

    @property
    def moving(self) -> set[int]:
        """The processes that are arriving or leaving."""
        entered = {pid for phases in self._entered.values() for pid in phases}
        return entered | {body.pid for body in self.bodies if body.leaves}

    def only_holds_pid(self, pid: int) -> bool:
        """Return whether a local process only represents a remote process."""
        return pid in self.parent_proxies or self.ghosts.find(pid) is not None

    def is_dead_copy(self, pid: int) -> bool:
        """Return whether `pid` is a migrated process's old copy, which a ghost has yet to reap."""
        is_dropped = any(pid in ghost.dropped for ghost in self.ghosts)
        return is_dropped and self.kernel.is_ending(pid) and not self.bodies.find(pid)

    @property
    def hidden(self) -> set[int]:
        """The local processes that only represent a remote process, or serve a migration."""
        return self.ghosts.pids | self.parent_proxies.pids | self.kept

    @property
    def terminals(self) -> dict[int, int]:
        """The device number of each body's terminal on its home node, if it has a terminal."""
        return {body.pid: body.tty for body in self.bodies.all if body.pid and body.tty}

    def is_ghost(self, pid: int) -> bool:
        """Return whether `pid` is a ghost here."""
        return self.ghosts.find(pid) is not None

    def is_left_behind(self, pid: int) -> bool:
        """Return whether `pid` is a child proxy or intermediate ghost, which may be outdated."""
        ghost = self.ghosts.find(pid)
        return ghost is not None and ghost.now.kind is not GhostKind.GHOST

    def is_spread(self, group: int) -> bool:
        """Return whether a group has, or may have, members on other nodes."""
        if self.nodes_of_group(group, []):
            return True
        known = {*self.ghosts.pids, *self.parent_proxies.pids, *(b.pid for b in self.bodies.all)}
        return group in known or any(self.kernel.group_of(pid) == group for pid in known)

    def nodes_of_group(self, group: int, members: list[int]) -> set[int]:
        """Return the other nodes on which there may be members of a group.

        `members` are the members here, including ghosts and parent proxies. If a member or the
        leader is a ghost, the body's node may have more members. A body that is about to start has
        brought no members to its node, and that node may not be answering.
        """
        # A killed ghost's record stays until the body's node has reported the members there.
        pids = {group, *members}
        nodes = {ghost.node for ghost in self.ghosts if ghost.pid in pids and not ghost.starts}
        return nodes | self._groups.nodes_of(group)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The location of a process: the PID names the home, and the home knows the body's node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from ssi.node.base.pids import origin_of
from ssi.node.process.bodies import Bodies
from ssi.node.process.ghosts import Ghosts
from ssi.node.process.groups import Groups
from ssi.node.process.jobcontrol import group_of
from ssi.node.process.standins import StandIns


class Locator:
    """This node's knowledge of where processes are."""

    def __init__(
        self, node: int, ghosts: Ghosts, bodies: Bodies, stand_ins: StandIns, groups: Groups
    ) -> None:
        self.node = node
        self._groups = groups
        self.ghosts = ghosts
        self.bodies = bodies
        self.stand_ins = stand_ins
        self.acted_s = 0.0
        """When ssid last made a call for a local process, which may have changed a foreign one."""
        self.arriving: set[int] = set()
        """Processes that are being restored here."""
        self.kept: set[int] = set()
        """Processes that only keep the memory of a process that has left."""
        self.on_move: list[Callable[[int], Awaitable[None]]] = [lambda _: groups.report()]
        """Callbacks for a process that is about to arrive or leave."""
        self.on_arrival: list[Callable[[int, int], None]] = []
        """Callbacks that take the PID and the source node of each process that has moved here."""

    async def notify_move(self, pid: int) -> None:
        """Tell the callbacks to forget where process `pid` was."""
        for callback in self.on_move:
            await callback(pid)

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

    def is_arriving(self, pid: int) -> bool:
        """Return whether `pid` is being restored here, and may still run on the source."""
        return any(body.now.pid == pid for body in self.bodies.arriving)

    def is_leaving(self, pid: int) -> bool:
        """Return whether `pid` is a body that is frozen for a move: a signal would be lost."""
        return any(body.leaves and body.pid == pid for body in self.bodies)

    def is_moving(self, pid: int) -> bool:
        """Return whether the local process `pid` is a copy that may never run again."""
        return pid in self.arriving or self.is_arriving(pid) or self.is_leaving(pid)

    async def wait_stayed(self, pid: int) -> bool:
        """Wait until a frozen body's move is over; return whether the process is still here."""
        frozen = [body for body in self.bodies.cells if body.now.leaves and body.now.pid == pid]
        await self.bodies.wait_for(lambda: all(body.now.is_settled for body in frozen))
        return not any(body.now.has_left for body in frozen) and not self.is_ghost(pid)

    def only_holds_pid(self, pid: int) -> bool:
        """Return whether a process of this node only stands for a process elsewhere."""
        return pid in self.stand_ins or self.ghosts.find(pid) is not None

    @property
    def hidden(self) -> set[int]:
        """The local processes that only stand for a process elsewhere, or keep its memory."""
        return self.ghosts.pids | self.stand_ins.pids | self.kept

    @property
    def terminals(self) -> dict[int, int]:
        """The device number of the terminal, at home, of each body that has one."""
        return {body.pid: body.tty for body in self.bodies.all if body.pid and body.tty}

    def is_ghost(self, pid: int) -> bool:
        """Return whether `pid` is a ghost here."""
        return self.ghosts.find(pid) is not None

    def is_spread(self, group: int) -> bool:
        """Return whether a group has, or may have, members on other nodes."""
        if self.nodes_of_group(group, []):
            return True
        known = {*self.ghosts.pids, *self.stand_ins.pids, *(b.pid for b in self.bodies.all)}
        return group in known or any(group_of(pid) == group for pid in known)

    def nodes_of_group(self, group: int, members: list[int]) -> set[int]:
        """Return the other nodes on which there may be members of a group.

        `members` are the members here, including ghosts and stand-ins. If a member or the leader
        is a ghost, the body's node may have more members. A body that is about to start has
        brought no members to its node, and that node may be silent.
        """
        # A killed ghost's record stays until the body's node has reported the members there.
        pids = {group, *members}
        nodes = {ghost.node for ghost in self.ghosts if ghost.pid in pids and not ghost.starts}
        return nodes | self._groups.nodes_of(group)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Parents and children on different nodes, when a parent has moved.

The children stay where they are, below the process that the parent leaves there: a ghost at home,
a remnant (also a ghost) on other nodes. That ghost reports the children's state changes. On the
parent's node, a placeholder stands for each absent child. The placeholder is a child of the parent,
and stops, continues and ends as the real child does. So the kernels of both nodes handle wait(),
SIGCHLD and parenthood themselves.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import os
import signal
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import NodeLost
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message, Natural
from ssi.node.asking import Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.launcher import wait_freed
from ssi.node.pids import origin_of
from ssi.node.process import exits
from ssi.node.process.caller import MAX_PID, Pid, Uid, read_caller
from ssi.node.process.ghost import Ghost, Kind
from ssi.node.process.ghosts import CONTINUED
from ssi.node.process.jobcontrol import parent_of
from ssi.node.process.orders import Order, pack_order
from ssi.node.process.places import Places
from ssi.node.processes import is_ending
from ssi.node.smallfiles import read_text, write_bytes
from ssi.node.tasks import Tasks

REMEMBERED = 1000


@dataclasses.dataclass(frozen=True, slots=True)
class Child:
    """A child of a process, with the attributes that its placeholder needs."""

    pid: Pid
    group: Pid
    session: Pid
    uid: Uid
    gid: Uid
    node: Natural
    """The node on which the child is below its parent's ghost or remnant."""


class Family:
    """The ties between processes of this node and their relatives on other nodes."""

    def __init__(self, asking: Asking, places: Places, ics: Ics) -> None:
        self.asking = asking
        self.places = places
        self._ghosts = places.ghosts
        self._ghosts.kin = self
        self._settled: dict[int, asyncio.Event] = {}
        """An event for each arriving parent; its placeholders keep their state until the event."""
        self._held_ends: dict[int, int] = {}
        """The wait statuses of held ghosts, for parents that move before they collect a child."""
        self._tasks = Tasks()
        ics.serve("family-moved", self._answer_moved)
        ics.serve("family-lost", self._answer_lost)
        ics.serve("child-state", self._answer_state)
        ics.serve("child-reaped", self._answer_reaped)
        ics.serve("child-orphan", self._answer_orphan)
        ics.serve("held-ended", self._answer_held_end)

    # -- a parent that leaves --------------------------------------------------------------------

    def list_children(self, parent: int) -> list[Child]:
        """Return the children of a process of this node, wherever they are."""
        found = []
        for pid in list_children(parent):
            ghost = self._ghosts.find(pid)
            away = ghost is not None and ghost.kind == Kind.PLACEHOLDER
            node = ghost.below if ghost and away else self.places.node
            with contextlib.suppress(OSError):
                whose = read_caller(pid)
                group, session = os.getpgid(pid), os.getsid(pid)
                found.append(Child(pid, group, session, whose.uids[0], whose.gids[0], node))
        # A group's leader first: the others join it.
        return sorted(found, key=lambda child: child.group != child.pid)

    async def tell_moved(self, parent: int, children: Collection[Child], node: int) -> None:
        """Tell the parent's ghost and remnants on other nodes the target of its move."""
        words = {"pid": parent, "node": node, "children": [child.pid for child in children]}
        for other in self._list_above(*((child.pid, child.node) for child in children)):
            await self._send(other, "family-moved", words)

    def _list_above(self, *children: tuple[int, int]) -> list[int]:
        """Return the other nodes that report on children, each given by its PID and its node.

        A child that has moved also has a ghost at home, below the parent's ghost or remnant.
        """
        nodes = {one for pid, node in children for one in (node, origin_of(pid))}
        return sorted(nodes - {0, self.places.node})

    def follow(self, parent: int, children: Collection[Child]) -> None:
        """Report the children of a moved parent that have ended here unseen."""
        if ghost := self._ghosts.find(parent):
            here = [child.pid for child in children if child.node == self.places.node]
            self._tasks.spawn(self._tell_missing(ghost, here))

    async def _tell_missing(self, ghost: Ghost, children: Collection[int]) -> None:
        """Report vanished children: a parent that ignores SIGCHLD gets no notice of their end."""
        await ghost.changes.wait_for(lambda: ghost.is_settled)
        for pid in set(children) - set(list_children(ghost.pid)):
            self.hear_child(ghost, pid, 0)

    def leave(self, parent: int) -> None:
        """Give up the placeholders of a parent that has left."""
        remnant = self._ghosts.find(parent)
        for ghost in self._ghosts.list_placeholders(parent):
            if remnant:
                remnant.dropped.add(ghost.pid)
                self._ghosts.save(remnant)
            self._retire(ghost)

    def _retire(self, ghost: Ghost) -> None:
        """Kill a placeholder, unless the placeholder is also the remnant of a body."""
        if ghost.over or not _keeps_anything(ghost):
            self._ghosts.kill(ghost)
        else:
            ghost.kind, ghost.parent, ghost.below = Kind.REMNANT, 0, 0
            self._ghosts.save(ghost)

    # -- a child that leaves its parent's ghost or remnant ---------------------------------------

    def needs_ghost(self, pid: int, target: int) -> bool:
        """Return whether only its ghost could tell a body's parent of an end on `target`."""
        parent = parent_of(pid)
        if ghost := self._ghosts.find(parent):
            return ghost.node != target
        if self.asking.is_leaving:
            return False  # parents leave first, so this parent ends with the node
        return bool(origin_of(parent)) and parent not in self.places.stand_ins

    async def pass_home(self, pid: int, home: int) -> None:
        """Leave the reports on a body to its home: the body's end here is not the child's end."""
        ghost, told = self._ghosts.find(parent_of(pid)), 0
        if ghost is None or not home:
            return
        # The parent may move while its node is asked.
        while told != ghost.node:
            told = ghost.node
            with contextlib.suppress(NodeLost):
                await self.asking.ask(
                    told, "child-left", {"parent": ghost.pid, "pid": pid, "home": home}
                )
        if self._ghosts.find(ghost.pid) is ghost:
            ghost.children.pop(pid, None)
            ghost.dropped.add(pid)
            self._ghosts.save(ghost)

    def hear_left(self, parent: int, pid: int, home: int) -> None:
        """Note that a child's home reports on the child from now on."""
        ghost = self._ghosts.find(pid)
        if ghost and ghost.kind == Kind.PLACEHOLDER and ghost.parent == parent:
            ghost.below = home
            if not _keeps_anything(ghost):
                ghost.node = home
            self._ghosts.save(ghost)

    # -- a parent that comes ---------------------------------------------------------------------

    async def expect(self, parent: int, children: Sequence[Child], folder: Path) -> list[Child]:
        """Write the file from which CRIU creates placeholders; return the absent children.

        The parent's children here must be held. Raises OSError if another process here has the PID
        of an absent child.
        """
        away, here = [], []
        for child in children:
            if child.node == self.places.node:
                continue
            if not await self.places.stand_ins.make_room(child.pid):
                raise FileExistsError(
                    errno.EEXIST, f"others of its session are on node{self.places.node}"
                )
            # An earlier arrival may be below the parent's stand-in, which reaps a zombie.
            is_reaped = parent in self.places.stand_ins and is_ending(child.pid)
            if parent_of(child.pid) == parent and not is_reaped:
                here.append(child)
                continue
            # The process that stood for the child may have been killed just now.
            if Path(f"/proc/{child.pid}").exists() and not await wait_freed(child.pid):
                raise FileExistsError(
                    errno.EEXIST,
                    f"its child {child.pid} is on node{self.places.node} as an orphan: "
                    "move the child away first",
                )
            away.append(child)
        self._settled[parent] = asyncio.Event()
        for child in here:
            if (ghost := self._ghosts.find(child.pid)) and ghost.kind == Kind.REMNANT:
                # The child has moved on, and the parent is going to wait for this remnant.
                ghost.kind, ghost.parent, ghost.below = Kind.PLACEHOLDER, parent, child.node
                self._ghosts.save(ghost)
        for child in away:
            self._ghosts.place(child.pid, child.node, parent)
        lines = (
            f"{child.pid} {child.group} {child.session} {child.uid} {child.gid} {child.node}\n"
            for child in away
        )
        write_bytes(folder / "relatives", "".join(lines).encode())
        return away

    def settle(self, parent: int, *, goes_on: bool) -> None:
        """Finish a parent's arrival; `goes_on` says whether the parent runs here."""
        if settled := self._settled.pop(parent, None):
            settled.set()
        if not goes_on:
            self.leave(parent)

    # -- a parent's ghost and remnants -----------------------------------------------------------

    async def _answer_moved(self, call: Call) -> Message:
        pid, node = (
            wire.get_int(call.body, "pid", 1, MAX_PID),
            wire.get_int(call.body, "node", 1, MAX_NODE),
        )
        if (ghost := self._ghosts.find(pid)) and not ghost.over:
            ghost.node = node
            self._ghosts.save(ghost)
            for child, status in ghost.children.items():
                self._tell_state(ghost, child, status)
        for child in self._held_ends.keys() & wire.get_ints(call.body, "children", 1, MAX_PID):
            if not Path(f"/proc/{child}").exists():  # or a later process has the PID
                words = {"pid": child, "parent": pid, "status": self._held_ends[child]}
                self._tasks.spawn(self._send(node, "child-state", words))
        return {}

    def hear_child(self, ghost: Ghost, child: int, status: int) -> None:
        """A child of a ghost's has ended, stopped or gone on."""
        if child in ghost.dropped:
            if _is_final(status):
                self._tasks.spawn(self._reap(ghost, child))
        elif ghost.children.get(child) != status:
            ghost.children[child] = status
            self._tell_state(ghost, child, status)

    def _tell_state(self, ghost: Ghost, child: int, status: int) -> None:
        words = {"pid": child, "parent": ghost.pid, "status": status}
        ghost.words.put_nowait(("child-state", words))

    async def _reap(self, ghost: Ghost, child: int) -> None:
        await self._ghosts.order(ghost, pack_order(Order.REAP, number=child))

    def hear_alone(self, ghost: Ghost) -> None:
        """A ghost has no children any more."""
        if ghost.kind == Kind.REMNANT and ghost.users.gone:
            with contextlib.suppress(ProcessLookupError):
                os.kill(ghost.pid, signal.SIGKILL)

    async def _answer_reaped(self, call: Call) -> Message:
        """Reap a child here whose end the parent has collected."""
        child = wire.get_int(call.body, "pid", 1, MAX_PID)
        self._held_ends.pop(child, None)
        if ghost := self._ghost_of(call):
            await self._reap(ghost, child)
        return {}

    async def _answer_orphan(self, call: Call) -> Message:
        """Kill the remnant of a parent that has ended, if the parent was on the asking node."""
        ghost = self._ghost_of(call)
        if ghost and ghost.kind == Kind.REMNANT:
            # Only processes on that node may still use the remnant's descriptors, and lose them.
            with contextlib.suppress(ProcessLookupError):
                os.kill(ghost.pid, signal.SIGKILL)
        return {}

    def _ghost_of(self, call: Call) -> Ghost | None:
        """Return the ghost or remnant here of a parent that is on the asking node."""
        ghost = self._ghosts.find(wire.get_int(call.body, "parent", 1, MAX_PID))
        return ghost if ghost and ghost.node == call.node else None

    # -- a held ghost, which is not below its parent's ghost or remnant ---------------------------

    async def tell_held_end(self, pid: int, status: int) -> None:
        """Report the end of a held ghost to all nodes: one may have a placeholder for it."""
        self._held_ends[pid] = status
        while len(self._held_ends) > REMEMBERED:
            del self._held_ends[next(iter(self._held_ends))]
        words = {"pid": pid, "status": status}
        await asyncio.gather(*(self._send(one, "held-ended", words) for one in self.asking.others))

    async def _answer_held_end(self, call: Call) -> Message:
        pid = wire.get_int(call.body, "pid", 1, MAX_PID)
        if (ghost := self._ghosts.find(pid)) and (settled := self._settled.get(ghost.parent)):
            await settled.wait()
            ghost = self._ghosts.find(pid)
        if ghost and ghost.kind == Kind.PLACEHOLDER and ghost.below == call.node and not ghost.over:
            await self._ghosts.set_state(ghost, wire.get_int(call.body, "status", 0, CONTINUED))
        return {}

    async def _send(self, node: int, name: str, payload: Mapping[str, object]) -> None:
        with contextlib.suppress(NodeLost):
            await self.asking.ask(node, name, payload)

    # -- placeholders ----------------------------------------------------------------------------

    async def _answer_state(self, call: Call) -> Message:
        """Give a placeholder the state of the real child."""
        parent, pid = (wire.get_int(call.body, key, 1, MAX_PID) for key in ("parent", "pid"))
        status = wire.get_int(call.body, "status", 0, CONTINUED)
        if settled := self._settled.get(parent):
            await settled.wait()
        ghost = self._ghosts.find(pid)
        if ghost and ghost.kind == Kind.PLACEHOLDER and ghost.parent == parent:
            await self._ghosts.set_state(ghost, status)
        elif _is_final(status) and self.places.find(parent) == self.places.node:
            # The parent has learnt of the end in another way, or does not know the child.
            self._tasks.spawn(self._tell_reaped(call.node, parent, pid))
        return {}

    async def _tell_reaped(self, node: int, parent: int, pid: int) -> None:
        await self._send(node, "child-reaped", {"parent": parent, "pid": pid})

    def hear_orphan(self, ghost: Ghost) -> None:
        """End the remnant above the real child, as the placeholder's parent has ended."""
        self._tasks.spawn(self._end_orphan(ghost))

    async def _end_orphan(self, ghost: Ghost) -> None:
        with contextlib.suppress(NodeLost):
            words = {"parent": ghost.parent, "pid": ghost.pid}
            await self.asking.ask(ghost.below, "child-orphan", words)
        if self._ghosts.find(ghost.pid) is ghost:
            self._retire(ghost)

    def hear_end(self, ghost: Ghost) -> None:
        """A remnant or a placeholder has ended."""
        if ghost.kind == Kind.PLACEHOLDER:
            self._tasks.spawn(self._await_reaped(ghost))
        else:
            self._tasks.spawn(self.tell_lost(ghost.pid, ghost.node))

    async def _await_reaped(self, ghost: Ghost) -> None:
        await exits.wait_reaped(ghost.pid)
        if self._ghosts.find(ghost.pid) is ghost:
            for node in self._list_above((ghost.pid, ghost.below)):
                await self._tell_reaped(node, ghost.parent, ghost.pid)
            self._ghosts.forget(ghost)

    async def tell_lost(self, parent: int, node: int) -> None:
        """Tell a parent's node that no remnant reports on the children here any more."""
        await self._send(node, "family-lost", {"parent": parent})

    async def _answer_lost(self, call: Call) -> Message:
        for ghost in self._ghosts.list_placeholders(wire.get_int(call.body, "parent", 1, MAX_PID)):
            if ghost.below == call.node and not ghost.over:
                await self._ghosts.set_state(ghost, signal.SIGKILL)
        return {}


def list_children(parent: int) -> list[int]:
    """Return the children here of a process of this node, of all its threads."""
    found: list[int] = []
    for path in Path(f"/proc/{parent}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            found += map(int, read_text(path).split())
    return found


def _keeps_anything(ghost: Ghost) -> bool:
    """Tell whether a placeholder also has children or descriptors of a body that has moved on."""
    return not ghost.users.gone or bool(list_children(ghost.pid))


def _is_final(status: int) -> bool:
    return not os.WIFSTOPPED(status) and not os.WIFCONTINUED(status)

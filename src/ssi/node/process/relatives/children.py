# SPDX-License-Identifier: GPL-2.0-or-later
"""Keeps wait() and SIGCHLD working when a parent has migrated away from its children.

The children stay where they are. Their parent there is the process that the migration left behind:
a ghost on the home node, or an intermediate ghost on any other. That ghost reports the children's
state changes. On the real parent's node, a child proxy represents each remote child, and stops,
continues and exits when the real child does. The kernels of both nodes can therefore handle wait(),
SIGCHLD and parenthood as usual.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
from collections.abc import AsyncIterator, Collection, Sequence
from pathlib import Path

from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Pid, Uid
from ssi.node.base.pids import origin_of
from ssi.node.base.smallfiles import write_bytes
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import wait_until
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle import messages
from ssi.node.process.lifecycle.body import BodyPhase
from ssi.node.process.lifecycle.ghost import Ghost, GhostKind
from ssi.node.process.lifecycle.orders import is_final
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.lifecycle.users import Users
from ssi.node.process.table.ghosts import STOPS_S
from ssi.node.process.table.inquiries import NOBODY, Locate
from ssi.node.process.table.location import Locator
from ssi.node.process.table.stops import Stops

REAPED_S = 3.0
REPORTED_S = 0.1


class Child(Record):
    """A child of a process, with the attributes that its child proxy needs."""

    pid: Pid
    group: Pid
    session: Pid
    uid: Uid
    gid: Uid
    node: Natural
    """The node on which the child's parent is the ghost or intermediate ghost."""
    stops: Stops | None = None
    status: messages.Status | None = None
    """The final status that the child proxy received, which no other node may remember."""
    has_ended: bool = False
    """Whether the child has exited, so that the parent may already know of it."""


class Relatives:
    """Maintains the links between local processes and their remote parents and children."""

    def __init__(self, rpc: Rpc, locator: Locator, ics: Ics) -> None:
        self.rpc = rpc
        self.locator = locator
        self._kernel = locator.kernel
        self._ghosts = locator.ghosts
        self._ghosts.on_orphan = lambda ghost: self._tasks.spawn(self._end_orphan(ghost))
        self._settled: dict[int, asyncio.Event] = {}
        """An event for each arriving parent. Its child proxies keep their state until it is set."""
        self._tasks = Tasks()
        ics.serve(
            messages.ParentMoves.answered_by(self._answer_moved),
            messages.ChildrenLost.answered_by(self._answer_lost),
            messages.ChildChanged.answered_by(self._answer_state),
            messages.ChildReaped.answered_by(self._answer_reaped),
            messages.ParentEnded.answered_by(self._answer_orphan),
            messages.ReplacementChanged.answered_by(self._answer_replacement),
        )

    # -- a parent that leaves --------------------------------------------------------------------

    def list_children(self, parent: int) -> list[Child]:
        """Return the children of a process of this node, wherever they are."""
        found = []
        for pid in self._kernel.list_children(parent):
            ghost = self._ghosts.find(pid)
            away = ghost is not None and ghost.now.kind == GhostKind.CHILD_PROXY
            node = ghost.now.reporter if ghost and away else self.locator.node
            status = ghost.now.known_end if ghost and away else None
            group, session = self._kernel.group_of(pid), self._kernel.session_of(pid)
            with contextlib.suppress(ProcessLookupError):
                whose = self._kernel.read_caller(pid)
                uid, gid = whose.uids[0], whose.gids[0]
                stops = self._kernel.read_stops(pid)
                has_ended = self._kernel.read_zombie(pid) is not None
                found.append(Child(pid, group, session, uid, gid, node, stops, status, has_ended))
        # Group leaders come first, because the others join their groups.
        return sorted(found, key=lambda child: child.group != child.pid)

    async def report_moved(self, parent: int, children: Collection[Child], node: int) -> None:
        """Tell the parent's ghosts on other nodes the target node of its migration."""
        request = messages.ParentMoves(parent, node)
        # A child that has migrated also has a ghost on its home node, as a child of the parent's
        # ghost or intermediate ghost.
        nodes = {one for child in children for one in (child.node, origin_of(child.pid))}
        for other in sorted(nodes - {0, self.locator.node}):
            await self.rpc.tell(other, request)

    def follow(self, parent: int, children: Collection[Child]) -> None:
        """Report the local children of a migrated parent that have exited unnoticed."""
        if ghost := self._ghosts.find(parent):
            here = [child.pid for child in children if child.node == self.locator.node]
            self._tasks.spawn(self._report_missing(ghost, here))

    async def _report_missing(self, ghost: Cell[Ghost], children: Collection[int]) -> None:
        """Report vanished children. A parent that ignores SIGCHLD is not told of their exit."""
        await self._ghosts.wait_for(lambda: ghost.now.is_settled)
        for pid in set(children) - set(self._kernel.list_children(ghost.now.pid)):
            self._ghosts.apply(ghost, life.on_child, pid, 0)

    def leave(self, parent: int) -> None:
        """Retire the child proxies of a parent that has left this node."""
        intermediate = self._ghosts.find(parent)
        for ghost in self._list_child_proxies(parent):
            if intermediate:
                self._ghosts.apply(intermediate, life.on_drop, ghost.now.pid)
            self._retire(ghost)

    def _retire(self, ghost: Cell[Ghost]) -> None:
        body = self.locator.bodies.find(ghost.now.pid)
        if not ghost.now.start_time and (
            (body and body.now.runs) or self._kernel.is_stranger(ghost.now.pid)
        ):
            # CRIU did not create the child proxy. The PID belongs to the child's parent proxy or
            # body instead.
            self._ghosts.apply(ghost, life.on_forget)
            return
        self._ghosts.apply(
            ghost, life.on_retire, has_children=bool(self._kernel.list_children(ghost.now.pid))
        )

    def _list_child_proxies(self, parent: int) -> list[Cell[Ghost]]:
        return [ghost for ghost in self._ghosts.cells if ghost.now.stands_below(parent)]

    # -- a child that leaves its parent's ghost --------------------------------------------------

    def needs_ghost(self, pid: int, target: int) -> bool:
        """Return whether a body on `target` would need its ghost to report its exit."""
        parent = self._kernel.parent_of(pid)
        if ghost := self._ghosts.find(parent):
            return ghost.now.node != target
        if self.rpc.is_leaving:
            return False  # parents leave first, so this parent dies with the node
        return bool(origin_of(parent)) and parent not in self.locator.parent_proxies

    async def pass_home(self, pid: int, home: int) -> None:
        """Hand the reporting on a body to its home node, as only the old copy will die here."""
        ghost, told = self._ghosts.find(self._kernel.parent_of(pid)), 0
        if ghost is None or not home:
            return
        # The parent may migrate while the request to its node is pending.
        while told != ghost.now.node:
            told = ghost.now.node
            await self.rpc.tell(told, messages.ChildLeft(ghost.now.pid, pid, home))
        self._ghosts.apply(ghost, life.on_drop, pid)

    def on_child_left(self, parent: int, pid: int, home: int) -> None:
        """Record that a child's home node reports on the child from now on."""
        if (ghost := self._ghosts.find(pid)) and ghost.now.stands_below(parent):
            has_children = bool(self._kernel.list_children(pid))
            self._ghosts.apply(ghost, life.on_child_left, home, has_children=has_children)

    # -- a parent that arrives -------------------------------------------------------------------

    async def reap_collected(self, parent: int, children: Collection[int]) -> list[int]:
        """Have a parent's ghost reap the children that the parent has reaped elsewhere.

        `children` are those that the parent still has. Returns the reaped children that remain
        here. If there are any, the parent must not arrive, because it would reap them again.
        """
        above, kernel = self._ghosts.find(parent), self._kernel
        if above is None or not above.now.adopted:
            return []
        ghosts = {one.pid for one in self._ghosts if one.kind is GhostKind.GHOST}
        others = set(kernel.list_children(parent)).difference(children)
        ended = [pid for pid in others if pid in ghosts or kernel.is_ending(pid)]
        if not ended:
            return []
        async with self._awake(above):
            await self._reap(above, ended)
        return [pid for pid in ended if kernel.exists(pid) and not await self._is_needed(pid)]

    async def _reap(self, above: Cell[Ghost], children: Collection[int]) -> None:
        """Have a ghost reap each of these children when it exits, and wait until all are gone."""
        kernel, unordered = self._kernel, set(children)

        def reap() -> bool:
            for pid in [one for one in unordered if kernel.read_zombie(one) is not None]:
                unordered.remove(pid)
                self._ghosts.apply(above, life.on_reap, pid)
            return not any(map(kernel.exists, children))

        await wait_until(reap, timeout_s=REAPED_S)

    async def dismiss(self, first: int, pids: Collection[int]) -> None:
        """Kill the descendants' ghosts or copies without a report, and wait until they are gone."""
        above, kernel = self._ghosts.find(first), self._kernel
        present = [pid for pid in pids if kernel.exists(pid) or self._ghosts.find(pid)]
        children = [pid for pid in present if kernel.parent_of(pid) == first]
        ghosts = list(filter(None, map(self._ghosts.find, present)))
        for pid in present:
            if above and pid in children:
                self._ghosts.apply(above, life.on_drop, pid)
            if ghost := self._ghosts.find(pid):
                self._ghosts.dismiss(ghost)
            else:
                kernel.kill(pid)
        async with self._awake(above) if above and children else contextlib.nullcontext():
            # Usually `above` reports each exit and is told to reap. Polling would only delay that.
            await self._ghosts.wait_for(
                lambda: all(ghost.now.is_gone for ghost in ghosts), timeout_s=REPORTED_S
            )
            if above:
                await self._reap(above, children)
            await wait_until(lambda: not any(map(kernel.exists, present)), timeout_s=REAPED_S)
        # An intermediate ghost exits with its last child.
        if above and children and above.now.kind is GhostKind.INTERMEDIATE and above.now.users.gone:
            await wait_until(lambda: not self._is_left(first), timeout_s=REAPED_S)

    def _is_left(self, pid: int) -> bool:
        bodies = (one for one in self.locator.bodies if one.phase is BodyPhase.LEFT)
        is_known = self._ghosts.find(pid) or any(one.pid == pid for one in bodies)
        return bool(is_known) or self._kernel.exists(pid)

    async def _is_needed(self, pid: int) -> bool:
        """Return whether a ghost serves a living process.

        A subreaper's ghost inherits such ghosts.
        """
        ghost = self._ghosts.find(pid)
        if ghost is None or not ghost.now.body_node:
            return False
        if ghost.now.is_descriptor_holder:
            return True
        return not (await self.rpc.ask_or(ghost.now.node, Locate(pid), NOBODY)).error

    @contextlib.asynccontextmanager
    async def _awake(self, ghost: Cell[Ghost]) -> AsyncIterator[None]:
        """Wake the ghost of a stopped body within the context, so that it handles requests."""
        pid = ghost.now.pid
        is_stopped = ghost.now.kind is not GhostKind.INTERMEDIATE and self._kernel.is_stopped(pid)
        if is_stopped:
            self._kernel.wake(pid)
        yield
        if is_stopped:
            await self._ghosts.stop_again(ghost)
            await wait_until(lambda: self._kernel.is_stopped(pid), timeout_s=STOPS_S)

    async def expect(
        self, parent: int, children: Sequence[Child], source: int, directory: Path
    ) -> list[Child]:
        """Write the file from which CRIU creates the child proxies; return the remote children.

        The parent's local children must be held (holding.py). Raises OSError if another local
        process has the PID of a remote child.
        """
        away, here = [], []
        for child in children:
            if child.node == self.locator.node and self._kernel.parent_of(child.pid) == parent:
                continue
            if not await self.locator.parent_proxies.make_room(child.pid):
                raise FileExistsError(
                    errno.EEXIST, f"other processes of its session are on node{self.locator.node}"
                )
            is_reaped = await self._let_reap(parent, child.pid)
            if self._kernel.parent_of(child.pid) == parent and not is_reaped:
                here.append(child)
                continue
            # The process that represented the child may have just been killed.
            if self._kernel.is_in_use(child.pid) and not await self._kernel.wait_freed(child.pid):
                raise FileExistsError(
                    errno.EEXIST,
                    f"its child {child.pid} is an orphan on node{self.locator.node} (migrate the "
                    "child to another node first)",
                )
            # If a child has vanished here, its proxy searches for it, starting at another node.
            is_lost = child.node == self.locator.node
            away.append(dataclasses.replace(child, node=source) if is_lost else child)
        self._settled[parent] = asyncio.Event()
        for child in here:
            if (ghost := self._ghosts.find(child.pid)) and ghost.now.kind == GhostKind.INTERMEDIATE:
                # The child has migrated, and the parent will wait for its intermediate ghost.
                self._ghosts.apply(ghost, life.on_claim, parent, child.node, child.status)
        for child in away:
            new = Ghost(self._kernel.make_id(), child.pid, child.node, 0, users=Users(ended=True))
            self._ghosts.add(life.on_claim(new, parent, child.node, child.status))
        lines = (
            f"{child.pid} {child.group} {child.session} {child.uid} {child.gid} {child.node}\n"
            for child in away
        )
        write_bytes(directory / "relatives", "".join(lines).encode())
        return away

    async def _let_reap(self, parent: int, pid: int) -> bool:
        """Return whether a child's PID is free, or is a zombie that the parent will not inherit.

        A parent proxy reaps every zombie. A ghost reaps former child proxies, unless it is stopped.
        """
        if not self._kernel.is_ending(pid):
            return False
        ghost = self._ghosts.find(parent)
        if ghost is None or pid not in ghost.now.dropped:
            return parent in self.locator.parent_proxies
        async with self._awake(ghost):
            await self._kernel.wait_freed(pid)
        return True

    def restore_stops(self, parent: int, children: Sequence[Child]) -> None:
        """Have a restored parent collect each stop and continuation of its children once."""
        away = {ghost.now.pid for ghost in self._list_child_proxies(parent)}
        for child in children:
            if child.stops and self._kernel.parent_of(child.pid) == parent:
                self._kernel.restore_stops(child.pid, child.stops, is_child_proxy=child.pid in away)

    async def await_zombies(self, parent: int, children: Collection[Child]) -> None:
        """Let the proxies of unreaped children exit before their parent resumes."""
        away = {ghost.now.pid for ghost in self._list_child_proxies(parent)}
        if ended := [child.pid for child in children if child.has_ended and child.pid in away]:
            self.settle(parent, continues=True)

            def have_ended() -> bool:
                kernel = self._kernel
                return all(kernel.read_zombie(p) is not None or not kernel.exists(p) for p in ended)

            await wait_until(have_ended, timeout_s=REAPED_S)

    def settle(self, parent: int, *, continues: bool) -> None:
        """Finish a parent's arrival; `continues` says whether the parent runs here."""
        if settled := self._settled.pop(parent, None):
            settled.set()
        if not continues:
            self.leave(parent)
        for ghost in self._list_child_proxies(parent):
            self._ghosts.apply(ghost, life.on_arrived)

    # -- a parent's ghost and intermediate ghosts ------------------------------------------------

    async def _answer_moved(self, request: messages.ParentMoves, _: Call) -> None:
        if ghost := self._ghosts.find(request.pid):
            self._ghosts.apply(ghost, life.on_parent_move, request.node)

    async def _answer_reaped(self, request: messages.ChildReaped, call: Call) -> None:
        self._ghosts.replacement_ends.forget(request.pid)
        if ghost := self._ghost_of(request.parent, call):
            self._ghosts.apply(ghost, life.on_reap, request.pid)
            await self._ghosts.settle(ghost)

    async def _answer_orphan(self, request: messages.ParentEnded, call: Call) -> None:
        if ghost := self._ghost_of(request.parent, call):
            self._ghosts.apply(ghost, life.on_body_end)

    def _ghost_of(self, parent: int, call: Call) -> Cell[Ghost] | None:
        """Return the local ghost of a parent, if that parent runs on the calling node."""
        ghost = self._ghosts.find(parent)
        return ghost if ghost and ghost.now.node == call.node else None

    # -- a replacement ghost, which is not a child of its parent's ghost -------------------------

    async def report_replacement(self, pid: int, status: int) -> None:
        """Report a replacement ghost's change to all nodes, as any may have its child proxy."""
        if is_final(status):
            self._ghosts.replacement_ends.put(pid, status)
        request = messages.ReplacementChanged(pid, status)
        await asyncio.gather(*(self.rpc.tell(one, request) for one in self.rpc.others))

    async def _answer_replacement(self, request: messages.ReplacementChanged, call: Call) -> None:
        pid = request.pid
        if (ghost := self._ghosts.find(pid)) and (settled := self._settled.get(ghost.now.parent)):
            await settled.wait()
            ghost = self._ghosts.find(pid)
        if ghost and ghost.now.kind == GhostKind.CHILD_PROXY and ghost.now.below == call.node:
            self._ghosts.apply(ghost, life.on_status, request.status)
            await self._ghosts.follow_change(ghost)

    # -- child proxies ---------------------------------------------------------------------------

    async def _answer_state(self, request: messages.ChildChanged, call: Call) -> None:
        parent, pid, status = request.parent, request.pid, request.status
        if settled := self._settled.get(parent):
            await settled.wait()
        # An arriving child replaces its proxy, which returns if the migration fails.
        await self.locator.locate(pid, Transit.RESTORING)
        if (ghost := self._ghosts.find(pid)) and ghost.now.stands_below(parent):
            self._kernel.raise_total(pid, request.usage)
            self._ghosts.apply(ghost, life.on_status, status)
            await self._ghosts.follow_change(ghost)
        elif is_final(status):
            # The parent has learnt of the exit in another way, or has exited itself. If it has
            # migrated again, its ghost refers to another node and ignores this one.
            self._tasks.spawn(self.rpc.tell(call.node, messages.ChildReaped(parent, pid)))

    async def _end_orphan(self, ghost: Cell[Ghost]) -> None:
        """Terminate the intermediate ghost of a child proxy's parent, which has exited."""
        await self.rpc.tell(ghost.now.below, messages.ParentEnded(ghost.now.parent))
        if self._ghosts.find(ghost.now.pid) is ghost:
            self._retire(ghost)

    async def report_lost(self, parent: int, node: int) -> None:
        """Tell a parent's node that no intermediate ghost reports on the local children."""
        await self.rpc.tell(node, messages.ChildrenLost(parent))

    async def _answer_lost(self, request: messages.ChildrenLost, call: Call) -> None:
        for ghost in self._list_child_proxies(request.parent):
            if ghost.now.below == call.node:
                self._ghosts.apply(ghost, life.on_doubt)

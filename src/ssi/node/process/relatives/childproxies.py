# SPDX-License-Identifier: GPL-2.0-or-later
"""Keeps a child proxy up to date when no node reports on the real child any more.

A child is *tied* while some node reports on it without being asked. That is so if its parent there
is the real parent's ghost or intermediate ghost, or if it has a replacement ghost. A child can
outlive all these. The child proxy's node then searches for the child and polls it.
"""

from __future__ import annotations

import asyncio
import collections
import signal

from ssi.common.errors import NodeLost
from ssi.node.base.pids import origin_of
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle.body import Body, BodyPhase
from ssi.node.process.lifecycle.ghost import Ghost, GhostKind
from ssi.node.process.lifecycle.messages import Clue, SeekChild, Sighting
from ssi.node.process.lifecycle.orders import CONTINUED
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.relatives.replacements import ReplacementGhosts
from ssi.node.process.table.ghosts import STOPPED
from ssi.node.process.table.location import Locator

LOOK_S, LOOKS = 0.25, 40
"""No event tells ssid that an orphan has stopped, so a request polls LOOKS times."""
KEPT_S = 60.0
"""How long a sought child's status is kept, for a parent that migrates or whose ssid is down."""
REMEMBERED = 1000

_NOTHING = Sighting(Clue.NONE)


class Seeker:
    """Searches for the real children of this node's child proxies, and follows their state.

    A child proxy exits only with a status that a node has seen, or when no node has the child. The
    search saves nothing. It starts again for each new child proxy, and in each new ssid.
    """

    def __init__(self, rpc: Rpc, locator: Locator) -> None:
        self._rpc = rpc
        self._ghosts = locator.ghosts
        self._tasks = Tasks()
        self._ghosts.on_doubt = lambda ghost: self._tasks.spawn(self._seek(ghost, ghost.now.search))
        for ghost in self._ghosts.cells:
            self._ghosts.apply(ghost, life.on_doubt)

    async def _seek(self, ghost: Cell[Ghost], search: int) -> None:
        parent, pid = ghost.now.parent, ghost.now.pid
        node = ghost.now.reporter
        seen = await self._ask(node, SeekChild(parent, pid))
        while ghost.now.is_in_search(search):
            if seen.clue not in {Clue.TIED, Clue.ENDED}:
                node, seen = await self._ask_all(SeekChild(parent, pid))
            self._ghosts.apply(ghost, life.on_sighting, search, node, seen)
            before = seen
            while seen == before and ghost.now.is_in_search(search):
                seen = await self._ask(node, SeekChild(parent, pid, before))
                if seen.clue is Clue.EXISTS:
                    break  # the child may run on another node by now

    async def _ask_all(self, request: SeekChild) -> tuple[int, Sighting]:
        """Return the best clue and its node. A child may migrate between two nodes' answers."""
        before = None
        while True:
            nodes = sorted(self._rpc.alive)
            answers = await asyncio.gather(*(self._ask(node, request) for node in nodes))
            node, best = max(zip(nodes, answers, strict=True), key=lambda pair: pair[1].clue)
            if best.clue is not Clue.NONE or answers == before:
                return node, best
            before = answers

    async def _ask(self, node: int, request: SeekChild) -> Sighting:
        try:
            return await self._rpc.insist(node, request, as_long_as=lambda: True)
        except NodeLost:
            return _NOTHING


class ExitWatcher:
    """Answers other nodes' searches for a child, and from then on watches for the child's exit."""

    def __init__(self, locator: Locator, replacements: ReplacementGhosts, ics: Ics) -> None:
        self._locator = locator
        self._ghosts = locator.ghosts
        self._kernel = locator.kernel
        self._replacements = replacements
        self._tasks = Tasks()
        self._watched: dict[tuple[int, int], int] = {}
        """The local PIDs of sought children. A body's PID may differ from its ghost's."""
        self._ends: dict[tuple[int, int], int] = {}
        """The wait statuses of sought children, by the PIDs of parent and child."""
        self._moved: collections.deque[int] = collections.deque(maxlen=REMEMBERED)
        locator.on_move.append(self._note_move)
        ics.serve(SeekChild.answered_by(self._answer))

    async def _note_move(self, pid: int) -> None:
        self._moved.append(pid)

    async def _answer(self, request: SeekChild, _: Call) -> Sighting:
        for _look in range(LOOKS):
            if (seen := self._look(request.parent, request.pid)) != request.known:
                return seen
            await asyncio.sleep(LOOK_S)
        return self._look(request.parent, request.pid)

    def _look(self, parent: int, pid: int) -> Sighting:
        locator, key = self._locator, (parent, pid)
        if self._is_tied(parent, pid):
            return Sighting(Clue.TIED)
        if key not in self._watched:
            self._watch(parent, pid)
        if (status := self._ends.get(key)) is not None:
            return Sighting(Clue.ENDED, status)
        pids = {pid, *(body.pid for body in locator.bodies if body.ghost_pid == pid)}
        if any(locator.transit_of(one) & (Transit.EXPECTED | Transit.COPY) for one in pids):
            return Sighting(Clue.EXISTS)
        if key in self._watched:
            return self._look_at_living(parent, self._watched[key])
        if (status := self._ghosts.replacement_ends.get(pid)) is not None:
            return Sighting(Clue.ENDED, status)
        return Sighting(Clue.NONE, moves=self._moved.count(pid))

    def _look_at_living(self, parent: int, pid: int) -> Sighting:
        is_held = self._locator.transit_of(parent) & Transit.RESTORING  # so its stop is hidden
        if is_held or self._locator.is_ghost(pid) or self._kernel.is_ending(pid):
            return Sighting(Clue.EXISTS)
        return Sighting(Clue.RUNS, STOPPED if self._kernel.is_stopped(pid) else CONTINUED)

    def _is_tied(self, parent: int, pid: int) -> bool:
        above = self._ghosts.find(parent)
        if above is None or self._kernel.parent_of(pid) != parent:
            return self._replacements.reports_on(pid)
        return pid not in above.now.dropped and not self._is_proxy(pid)

    def _is_proxy(self, pid: int) -> bool:
        """Return whether the local process may exit although the child lives."""
        others = (one for one in self._ghosts if one.pid == pid and one.kind is not GhostKind.GHOST)
        return pid in self._locator.parent_proxies or any(others)

    def _watch(self, parent: int, pid: int) -> None:
        """Start watching the child's body, or its process on its home node, if either is here."""
        here = (one for one in self._locator.bodies.cells if one.now.phase is BodyPhase.HERE)
        body = next((one for one in here if pid in {one.now.pid, one.now.known_as}), None)
        is_at_home = origin_of(pid) == self._locator.node and self._kernel.exists(pid)
        if body or (is_at_home and not self._is_proxy(pid)):
            self._watched[parent, pid] = body.now.pid if body else pid
            self._tasks.spawn(self._keep_end(parent, pid, body))

    async def _keep_end(self, parent: int, pid: int, body: Cell[Body] | None) -> None:
        try:
            if (status := await self._wait_end(pid, body)) is not None:
                self._ends[parent, pid] = status
                await asyncio.sleep(KEPT_S)
                del self._ends[parent, pid]
        finally:
            del self._watched[parent, pid]

    async def _wait_end(self, pid: int, body: Cell[Body] | None) -> int | None:
        """Return the child's wait status; None if its body has left."""
        if body is None:
            return await self._kernel.wait_status(pid, unknown=signal.SIGKILL)
        await self._locator.bodies.wait_for(
            lambda: body.now.has_left or (body.now.status is not None and not body.now.leaves)
        )
        return None if body.now.has_left else body.now.status

# SPDX-License-Identifier: GPL-2.0-or-later
"""Replacement ghosts: new ghost processes for bodies that have none.

A body needs one when its home node has rebooted, when `restart` has created it, or when a failed
migration has removed its ghost.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Collection, Mapping

from ssi.common.errors import SsiError
from ssi.node.base.pids import origin_of
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import wait_until
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle import messages
from ssi.node.process.lifecycle.body import on_ghost_kept
from ssi.node.process.lifecycle.orders import is_final
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.relatives.children import REAPED_S, Relatives
from ssi.node.process.table.recovery import Recovery
from ssi.node.process.table.waking import PROGRAM
from ssi.node.userland.launcher import Launcher, Program

logger = logging.getLogger(__name__)

_ALL_SIGNALS = 2**64 - 1
PREFIX = "ghost."
"""The prefix of a replacement ghost's key in the launcher."""
INTERMEDIATE_PREFIX = "remnant."
"""The prefix for a recreated intermediate ghost, whose exit is not the exit of its body."""
MOVES_S = 20.0
"""How long the listing of bodies waits for a migration, which delays the other bodies' ghosts."""


class ReplacementGhosts:
    """Starts replacement ghosts, and reports their state changes."""

    def __init__(
        self, relatives: Relatives, launcher: Launcher, ics: Ics, recovery: Recovery
    ) -> None:
        self._relatives = relatives
        self._ghosts = relatives.locator.ghosts
        self._launcher = launcher
        self._tasks = Tasks()
        self._in_order = asyncio.Lock()
        self._watched: set[int] = set()
        launcher.on_change = self._on_change
        recovery.on_restart.append(self._on_restart)
        ics.serve(messages.HoldGhost.answered_by(self._answer))
        recovery.serve(messages.ListBodies.answered_by(self._answer_list))

    async def hold_all(self, node: int, only: Collection[int] | None = None) -> None:
        """Recreate the ghosts that bodies on `node` have lost, for example in a reboot here."""
        self._ghosts.listing.add(node)
        found = [ghost.now for pid in only or () if (ghost := self._ghosts.find(pid))]
        kept = [one.id for one in found if not one.held and one.phase is not life.GhostPhase.KILLED]
        try:
            for one in await self._relatives.rpc.ask(node, messages.ListBodies(kept)):
                is_here = one.pid in self._relatives.locator.restoring
                if not is_here and (only is None or one.pid in only):
                    await self._hold(one, node)
        except SsiError as error:
            logger.warning(
                "node%d did not list the processes whose home is this node: %s", node, error
            )
        finally:
            self._ghosts.listing.discard(node)
            self._ghosts.changes.notify()

    async def _answer_list(
        self, request: messages.ListBodies, call: Call
    ) -> list[messages.HoldGhost]:
        """First wait for migrations that predate the caller's boot: their targets know no home."""
        locator = self._relatives.locator
        for kept in filter(None, map(locator.bodies.get, request.kept)):
            locator.bodies.apply(kept, on_ghost_kept)
        if self._relatives.rpc.is_coming(call.node):
            moves = Transit.EXPECTED | Transit.RESTORING | Transit.LEAVING | Transit.FROZEN
            for pid in locator.moving:
                body, home = locator.bodies.find(pid), origin_of(locator.ghost_pid_of(pid))
                # If a body already has its new ghost, its migration is waiting for this answer.
                if home == call.node and not (body and body.now.home):
                    await locator.locate(pid, moves, timeout_s=MOVES_S)
        return locator.bodies.give_home(call.node)

    async def _answer(self, request: messages.HoldGhost, call: Call) -> bool:
        return await self._hold(request, call.node)

    async def _hold(self, request: messages.HoldGhost, node: int) -> bool:
        await self._start(life.Ghost(request.id, request.pid, node, 0, held=True), request.uid, {})
        return self._ghosts.get(request.id) is not None

    async def replace(self, former: life.Ghost, uid: int, fds: Mapping[int, int]) -> None:
        """Recreate a ghost or intermediate ghost; `fds` maps its descriptors to ssid's."""
        if (fork := self._ghosts.get(former.id)) and fork.now.lives and fork.now.pid != former.pid:
            self._ghosts.apply(fork, life.on_kill)
        new = life.Ghost(former.id, former.pid, former.node, 0, kind=former.kind, held=True)
        await self._start(dataclasses.replace(new, inherits=True, users=former.users), uid, fds)

    async def _start(self, new: life.Ghost, uid: int, fds: Mapping[int, int]) -> None:
        """Start a replacement ghost, unless a ghost with its ID or PID exists."""
        ghosts, pid, node = self._ghosts, new.pid, new.node
        key = (INTERMEDIATE_PREFIX if new.kind is life.GhostKind.INTERMEDIATE else PREFIX) + new.id

        def is_dismissed() -> bool:
            former = ghosts.get(new.id)
            return (
                former.now.phase is life.GhostPhase.KILLED if former else key in self._launcher.keys
            )

        # The failed arrival of a process tree may have just killed the former ghost.
        await wait_until(lambda: not is_dismissed(), timeout_s=REAPED_S)
        if not ghosts.get(new.id) and not ghosts.find(pid):
            ghosts.replacement_ends.forget(pid)
            ghost = ghosts.add(new)
            # A signal for the body must not kill a ghost that is still starting.
            argv = [PROGRAM, str(node), "its-command"]
            program = Program(argv, {}, pid=pid, uid=uid, blocked=_ALL_SIGNALS)
            try:
                with self._relatives.locator.kernel.any_pid(self._relatives.rpc.node, pid):
                    await self._launcher.start(key, program, list(fds.values()), list(fds))
                ghosts.apply(ghost, life.on_born, self._relatives.locator.kernel.start_of(pid))
            except OSError as error:
                logger.error(
                    "cannot create a ghost process for process %d on node%d: %s", pid, node, error
                )
                ghosts.apply(ghost, life.on_forget)
            else:
                self._tasks.spawn(self._watch(key, pid))

    def reports_on(self, pid: int) -> bool:
        """Return whether `pid` is a replacement ghost whose exit has yet to be reported."""
        return pid in self._watched

    def _on_restart(self) -> None:
        """Watch the replacement ghosts of an earlier ssid."""
        for key in self._launcher.keys:
            if key.startswith((PREFIX, INTERMEDIATE_PREFIX)) and (
                job := self._launcher.job_of(key)
            ):
                self._tasks.spawn(self._watch(key, job[0]))

    def _on_change(self, key: str, status: int) -> None:
        if key.startswith(PREFIX) and not is_final(status) and (job := self._launcher.job_of(key)):
            self._tasks.spawn(self._report(job[0], status))

    async def _report(self, pid: int, status: int) -> None:
        async with self._in_order:
            await self._relatives.report_replacement(pid, status)

    async def _watch(self, key: str, pid: int) -> None:
        """Report the exit of a replacement ghost, or of the body that has returned in its place."""
        self._watched.add(pid)
        status = await self._launcher.wait(key)
        self._watched.discard(pid)
        if key.startswith(PREFIX) and pid not in self._ghosts.dismissed:
            await self._relatives.report_replacement(pid, status)
        self._ghosts.dismissed.discard(pid)
        self._launcher.forget(key)

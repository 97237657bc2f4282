# SPDX-License-Identifier: GPL-2.0-or-later
"""Frees the PIDs that the descendants in an arriving process tree need on the target.

CRIU forks these descendants, so they cannot replace their local ghosts, and the ghosts must exit
first. Only members of the tree wait for a descendant, so no parent notices. If the migration fails,
the descendants get replacement ghosts, as after a reboot of this node. Meanwhile, ssid and the
launcher keep the ghosts' descriptors for the restored processes or the replacement ghosts.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.node.base.waiting import by_own_thread, wait_until
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move.arrival import Arrival, Newcomer
from ssi.node.migration.move.imaging import Criu
from ssi.node.migration.move.predecessor import Predecessor
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle.body import BodyPhase, on_forked
from ssi.node.process.lifecycle.ghost import Ghost, GhostKind
from ssi.node.process.lifecycle.messages import SignalBody
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.wiring import ProcessTable

FORKED = "forked"
"""A file next to the images with the tree's PIDs, written once only copies can have them here."""
ENDED_S = 3.0


class Descendants:
    """Prepares this node for an arriving tree's descendants, and cleans up after a failure."""

    def __init__(self, table: ProcessTable, criu: Criu) -> None:
        self._criu = criu
        self._table = table
        self._locator = table.locator
        self._kernel = table.locator.kernel
        self._bodies = table.bodies

    async def make_room(self, arrival: Arrival) -> None:
        """Free the descendants' PIDs, and add the body records; raises CannotMove."""
        pids, ghosts = arrival.pids[1:], self._table.ghosts
        for member in reversed(arrival.descendants):
            pid = member.spec.pid
            if not await self._locator.parent_proxies.make_room(pid):
                raise self._refuse(pid, "its PID is in use")
        found = [
            (ghost, one) for one in arrival.descendants if (ghost := ghosts.find(one.spec.pid))
        ]
        for ghost, member in found:
            self._check_replaceable(ghost.now, member)
        arrival.save(self._kernel, is_ready=False)  # the next ssid must replace these ghosts
        for ghost, member in found:
            try:
                await self._take_descriptors(ghost, member, arrival)
            except (OSError, SsiError) as error:
                raise self._refuse(member.spec.pid, "its ghost process was killed") from error
        await self._table.relatives.dismiss(arrival.pid, [member.spec.pid for _, member in found])

        # CRIU forks the tree's zombies too. Init takes a second to reap their ghosts.
        zombies = set(self._criu.list_threads(arrival.directory)).difference(arrival.pids)

        def list_taken() -> list[int]:
            left = {body.pid for body in self._bodies if body.phase is BodyPhase.LEFT}
            known = left | ghosts.pids | set(filter(self._table.replacements.reports_on, pids))
            taken = [pid for pid in pids if pid in known or self._kernel.is_in_use(pid)]
            return [*taken, *filter(self._kernel.is_in_use, zombies)]

        if not await wait_until(lambda: not list_taken(), timeout_s=ENDED_S):
            raise self._refuse(list_taken()[0], "its PID is in use")
        (arrival.directory / FORKED).write_text(" ".join(map(str, arrival.pids)))
        for member in arrival.descendants:
            ghosts.replacement_ends.forget(member.spec.pid)
            if member.spec.home != self._locator.node:
                new = dataclasses.replace(member.make_body(self._bodies), job="")
                member.body = self._bodies.expect(new)

    def _refuse(self, pid: int, reason: str) -> CannotMove:
        text = f"its descendant {pid} cannot move: {reason} on node{self._locator.node}"
        return CannotMove(text, number=errno.EAGAIN)

    def _check_replaceable(self, ghost: Ghost, member: Newcomer) -> None:
        pid = ghost.pid
        if ghost.kind is GhostKind.GHOST and ghost.id != member.spec.ghost:
            raise self._refuse(pid, "its PID is in use")
        if any(isinstance(request, SignalBody) for request in ghost.outbox):
            raise self._refuse(pid, "a signal for it is pending")

    def _list_used(self, ghost: Ghost, member: Newcomer, arrival: Arrival) -> set[int]:
        """Return the ghost's descriptors that the process tree or other processes use."""
        if not ghost.has_descriptors:
            return set()
        users = ghost.users.move(arrival.source, self._locator.node, member.spec.left)
        return users.kept | {file.fd for file in arrival.files if file.is_of(ghost)}

    async def _take_descriptors(
        self, ghost: Cell[Ghost], member: Newcomer, arrival: Arrival
    ) -> None:
        """Duplicate a ghost's descriptors, and have it leave a fork for their other users."""
        ghosts, pid = self._table.ghosts, ghost.now.pid
        if not (used := self._list_used(ghost.now, member, arrival)):
            return
        # A user must not get at the descriptors of a set-user-ID program.
        user, *others = set(self._kernel.read_caller(pid).uids)
        ended = Predecessor(Cell(ghost.now), user=0 if others else user)
        arrival.ended.append(ended)
        with contextlib.closing(self._criu.watch(pid)) as process:
            ended.duplicate(arrival.files, used, process)
        arrival.save(self._kernel, is_ready=False)
        ended.entrust(self._table.launcher)
        ghosts.apply(ghost, life.on_recall, arrival.source, self._locator.node, member.spec.left)
        if ghost.now.users.others:
            if ghost.now.held:
                ghosts.dismissed.add(pid)
            await ghosts.send_home(ghost, arrival.move)

    async def give_back(self, arrival: Arrival) -> None:
        """Recreate the ghosts with descriptors that a failed migration has killed."""
        for ended in arrival.ended:
            assert ended.ghost
            ended.refuse_descriptors(arrival.files)
            await self._table.replacements.replace(ended.ghost.now, ended.user, ended.kept)
            ended.withdraw(self._table.launcher)
            await by_own_thread(ended.close)

    def release(self, arrival: Arrival) -> None:
        """Close the duplicates of the ghosts' descriptors, which the restored processes have."""
        for ended in arrival.ended:
            ended.withdraw(self._table.launcher)
            ended.close()

    def on_fork(self, arrival: Arrival, pid: int) -> None:
        """Give a copy its CPU usage, from which its limits and timers will count."""
        for member in arrival.descendants:
            if member.spec.pid == pid:
                self._kernel.raise_usage(pid, *member.spec.usage)

    def on_restored(self, arrival: Arrival) -> None:
        """Restore the stops of the frozen copies, and start watching them."""
        for member in arrival.descendants:
            pid = member.spec.pid
            if stops := member.spec.stops:
                # Like a child proxy, the copy of a stopped process has not stopped yet.
                self._kernel.restore_stops(pid, stops, is_child_proxy=stops.is_stopped)
            if member.body:
                self._bodies.apply(member.body, on_forked, pid, self._kernel.find_start(pid))

    async def remove(self, directory: Path) -> None:
        """Kill the copies of a failed migration, which a killed CRIU would leave."""
        path = directory / FORKED
        if path.exists() and (pids := [int(word) for word in path.read_text().split()]):
            copies = [pid for pid in pids[1:] if not self._locator.only_holds_pid(pid)]
            await self._table.relatives.dismiss(pids[0], copies)
            path.unlink()

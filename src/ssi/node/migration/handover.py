# SPDX-License-Identifier: GPL-2.0-or-later
"""A departure, from when the process is held on the source until the process runs on the target.

One moment decides: the process is restored and held on the target, and the source records that the
process leaves (DECIDED). Before that moment any failure leaves the process on the source; after
that moment the process has left.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import signal
import socket
from collections.abc import Awaitable, Collection

from ssi.common import wire
from ssi.common.errors import NodeLost, SsiError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node import faults
from ssi.node.connections.connections import Connections
from ssi.node.ics.ics import Stream
from ssi.node.migration import dumps, nameless, pagers, rewrite, transfer, unfit
from ssi.node.migration.barrier import Answer, Verdict
from ssi.node.migration.criu import CannotMove, Changed, Way
from ssi.node.migration.departure import DECIDED, Departure, Plan, Stage
from ssi.node.migration.files import Files, Sorted, refuse_descriptors
from ssi.node.migration.locks import list_locks
from ssi.node.migration.watched import CriuKilled, Fate, wait_first
from ssi.node.migration.wishes import Wishes
from ssi.node.pids import origin_of
from ssi.node.process.body import Body, Phase
from ssi.node.process.family import Family
from ssi.node.process.ghost import Kind
from ssi.node.process.jobcontrol import list_ancestors, parent_of
from ssi.node.processes import read_stat

logger = logging.getLogger(__name__)


def _has_events(pid: int, watches: Collection[int]) -> bool:
    """Tell whether a held process has inotify events, which CRIU does not take along."""
    with contextlib.suppress(OSError):  # the process has been killed
        return any(unfit.has_unread(pid, fd) for fd in watches)
    return False


class Handover:
    """The source's messages and actions while the process is held."""

    def __init__(self, family: Family, files: Files, connections: Connections) -> None:
        self._connections = connections
        self._asking = family.asking
        self._places = family.places
        self._ghosts = family.places.ghosts
        self._bodies = family.places.bodies
        self._family = family
        self._files = files

    async def hand_over(
        self, departure: Departure, stream: Stream, connection: socket.socket
    ) -> None:
        """Have the target restore and run the held process; raises SsiError."""
        wishes = await self._make_ready(departure)
        files = rewrite.list_files(departure.folder)
        watches = [fd for fd, (_, kind) in files.items() if kind == rewrite.FileType.INOTIFY]
        departure.save()
        try:
            await self._send(departure, connection)
            if _has_events(departure.pid, watches):
                raise Changed("a watched file has changed (inotify)", number=errno.EAGAIN)
            faults.hit("departure-sent", departure.dump.criu.pid)
            if departure.goes_home or departure.takes_place:
                await departure.dump.hold()
            else:
                departure.dump.criu.check()
            await stream.send(wishes)
            await self._await_ready(departure, stream)
        except SsiError:
            await self.look_after_ghost(departure)
            raise
        if _has_events(departure.pid, watches):
            # The events may be older than the target's watches, and it is too late to refuse.
            with contextlib.suppress(NodeLost):
                await self._asking.ask(departure.target, "notices-missed", {})
        faults.hit("departure-ready", departure.dump.criu.pid)
        await self.decide(departure)
        faults.hit("departure-committed", departure.dump.criu.pid)
        await self.commit(departure)

    # -- images and wishes -----------------------------------------------------------------------

    async def _make_ready(self, departure: Departure) -> Wishes:
        """Plan the ghost that stays here, and rewrite the images for the target."""
        pid, body, folder = departure.pid, departure.body, departure.folder
        departure.children = self._family.list_children(pid)
        found = await self._files.sort(pid, body, folder, departure.keeper, departure.shared)
        there = [body] if body and departure.goes_home else list(found.owners.values())
        owner = next((one for one in there if one.home == departure.target), None)
        left = await self._files.list_left(pid, owner) if owner else []
        clocks = await asyncio.to_thread(rewrite.free_process, pid, folder)
        if departure.dump.way == Way.LATER:
            pagers.add_following(folder, pid)
        await asyncio.to_thread(nameless.find_names, pid, folder)
        await asyncio.to_thread(nameless.add_inodes, pid, folder)
        departure.plan = self._plan(departure, found)
        group, session, tty = (int(field) for field in read_stat(pid)[2:5])
        parent = self._parent_of(departure)
        return Wishes(
            pid, body.home if body else self._places.node, departure.ghost, parent,
            list_ancestors(parent, session), group, session, body.tty if body else tty,
            self._places.stand_ins.devices_of(pid), bool(body and body.pinned), found.files,
            departure.children, list_locks(pid), left, clocks,
            self._connections.list_of(departure.move),
        )  # fmt: skip

    def _plan(self, departure: Departure, found: Sorted) -> Plan:
        kind: Kind | str = Kind.GHOST
        if departure.body:
            children_here = any(one.node == self._places.node for one in departure.children)
            kind = Kind.REMNANT if found.kept or children_here else ""
            parent = parent_of(departure.pid)
            if origin_of(parent) and not self._places.only_holds_pid(parent):
                kind = Kind.PLACEHOLDER
        owners = [(owner.home, owner.id) for owner in found.owners.values()]
        return Plan(kind, found.kept, found.halves, owners)

    def _parent_of(self, departure: Departure) -> int:
        """Return the parent of the process; 0 if neither the parent nor its stand-in is here."""
        parent, stand_ins = parent_of(departure.pid), self._places.stand_ins
        is_visitor = parent not in stand_ins or parent in stand_ins.visitors
        is_nobodys = departure.body and is_visitor and departure.plan.kind != Kind.PLACEHOLDER
        return 0 if is_nobodys else parent

    async def _send(self, departure: Departure, connection: socket.socket) -> None:
        try:
            await transfer.alone(connection, transfer.send_images, departure.folder)
        except OSError as error:
            raise CannotMove(f"node{departure.target} is out of reach: {error}") from error
        if departure.dump.way == Way.LATER:
            # From now on only the page server and the pager use the connection.
            connection.close()

    # -- until the process is ready --------------------------------------------------------------

    async def _await_ready(self, departure: Departure, stream: Stream) -> None:
        """Wait until the process is restored and held on the target; raises SsiError."""
        ready = asyncio.ensure_future(self._hear_ready(departure, stream))
        waits: list[Awaitable[object]] = [asyncio.shield(ready)]
        if departure.dump.stage < dumps.Stage.HELD:
            waits.append(departure.dump.criu.ended.wait())
        # The target limits this wait.
        await wait_first(waits)
        if not ready.done():
            ready.cancel()
            raise CriuKilled
        await ready

    async def _hear_ready(self, departure: Departure, stream: Stream) -> None:
        try:
            await stream.answer()
        except NodeLost:
            # If only the target's ssid or the connection died, the process may still become ready.
            if not await self.ask_target(departure, "ready"):
                raise

    async def ask_target(self, departure: Departure, flag: str) -> bool:
        """Ask whether the process is "ready", or its ghost or stand-in was "given_up" in vain."""
        try:
            words = {"move": departure.move}
            answer = await self._asking.ask(departure.target, "arrive-ready", words)
        except NodeLost:
            return False
        return wire.get_flag(answer, flag)

    async def look_after_ghost(self, departure: Departure) -> None:
        """Kill the process if its parent has seen the failed move end its ghost or placeholder."""
        body, is_lost = departure.body, False
        if body and departure.goes_home:
            with contextlib.suppress(NodeLost):  # then the ghost's fate is unknown
                answer = await self._asking.ask(body.home, "ghost-where", {"id": body.id})
                is_lost = wire.get_int(answer, "node", 0, MAX_NODE) == 0
        elif departure.takes_place:
            is_lost = await self.ask_target(departure, "given_up")
        if is_lost:
            if body and departure.goes_home:
                body.phase = Phase.LEFT
            departure.dump.decide(Answer(Verdict.KILL))

    # -- the process leaves ----------------------------------------------------------------------

    def check_parent(self, departure: Departure) -> None:
        """Raise CannotMove if no node would report the end of the moved process to its parent."""
        body = departure.body
        if body and not body.home and self._family.needs_ghost(departure.pid, departure.target):
            reason = "its home is down, and so the process can only follow its parent"
            raise CannotMove(reason, number=errno.EHOSTDOWN)

    async def decide(self, departure: Departure) -> None:
        """Decide that the ready process leaves; raises CannotMove if the process was killed."""
        body, plan, target = departure.body, departure.plan, departure.target
        try:
            if body:
                await departure.dump.hold()
                self.check_parent(departure)
                if plan.kind != Kind.PLACEHOLDER:
                    await self._family.pass_home(departure.pid, body.home)
                await self._tell_home(departure, body)
            # Once the ghost has been told there is no way back.
            if (departure.goes_home or not body) and not self._asking.is_alive(target):
                raise NodeLost(f"node{target} was lost")
            if plan.kind:
                # A placeholder's parent hears of the process from its home, if that is another
                # node.
                below = body.home if body and plan.kind == Kind.PLACEHOLDER else 0
                self._ghosts.adopt(
                    departure.pid, departure.keeper, target, kind=Kind(plan.kind),
                    parent=parent_of(departure.pid), keeps=bool(plan.kept), below=below,
                )  # fmt: skip
        except SsiError:
            await self._tell_target(departure, goes_on=False)
            raise
        await self._tell_all(departure, target)
        (departure.folder / DECIDED).touch()

    async def commit(self, departure: Departure) -> None:
        """Carry out the plan for a process that has left, then let the target run the process."""
        body = departure.body
        if body:
            body.phase = Phase.LEFT
        departure.follow_plan()
        if failure := await self._await_done(departure):
            await self._take_back(departure)
            raise CannotMove(f"the process could not be let go: {os.strerror(failure)}")
        refuse_descriptors(departure.pid, departure.plan.halves)
        if body and not departure.plan.kind:
            await body.gone.wait()
        elif body:
            self._bodies.leave_behind(body)
        self._family.leave(departure.pid)
        self._family.follow(departure.pid, departure.children)
        faults.hit("departure-done", departure.dump.criu.pid)
        # The connections must follow before the process can move again or come back.
        await self._connections.follow(departure.move, departure.target)
        await self._tell_target(departure, goes_on=True)
        await self._connections.open_ports(departure.move, departure.target)

    async def _await_done(self, departure: Departure) -> int:
        """Return 0 when at most a ghost is left of the process here, or an errno."""
        dump = departure.dump
        await wait_first([dump.wait(dumps.Stage.DONE), dump.criu.ended.wait()])
        if dump.stage >= dumps.Stage.DONE and not (departure.body and dump.failure):
            return dump.failure
        fate = dump.fate
        logger.warning("move %s: CRIU has failed, the process %s", departure.move, fate.value)
        if departure.body:
            # The ghost has been told: the process goes on at the target in any case.
            if fate not in {Fate.GONE, Fate.GHOST}:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(departure.pid, signal.SIGKILL)
            return 0
        return {Fate.GONE: errno.ESRCH, Fate.GHOST: 0, Fate.RUNS: errno.ECANCELED}[fate]

    async def _take_back(self, departure: Departure) -> None:
        """Undo the decision that the process leaves: CRIU has not carried out the plan."""
        (departure.folder / DECIDED).unlink(missing_ok=True)
        self._ghosts.disown(departure.pid)
        await self._tell_all(departure, self._places.node)
        await self._tell_target(departure, goes_on=False)

    # -- notices to other nodes ------------------------------------------------------------------

    async def _tell_target(self, departure: Departure, *, goes_on: bool) -> None:
        if goes_on:
            departure.reach(Stage.GOES_ON)
        with contextlib.suppress(NodeLost):
            end = {"move": departure.move, "goes_on": goes_on}
            await self._asking.ask(departure.target, "arrive-end", end)

    async def _tell_home(self, departure: Departure, body: Body) -> None:
        """Tell the ghost the next node of its body; raises CannotMove if the ghost is gone."""
        if departure.goes_home:
            return
        with contextlib.suppress(NodeLost):
            if not await self._tell_keeper(departure, body.home, body.id, departure.target):
                raise CannotMove("the process or its target node has been killed")

    async def _tell_all(self, departure: Departure, node: int) -> None:
        """Tell remnants and children the next node of the process."""
        for other, key in departure.plan.owners:
            with contextlib.suppress(NodeLost):
                await self._tell_keeper(departure, other, key, node)
        await self._family.tell_moved(departure.pid, departure.children, node)

    async def _tell_keeper(self, departure: Departure, node: int, key: str, target: int) -> bool:
        """Tell a ghost which node will use its descriptors; return whether the ghost exists."""
        owner = self._bodies.find_by_ghost(key)
        left = await self._files.list_left(departure.pid, owner) if owner else []
        words: Message = {"id": key, "node": target, "fds": left}
        return wire.get_flag(await self._asking.ask(node, "ghost-moved", words), "moved")

# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes that come here: restored, held until they are told to go on, and then bodies."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import dataclasses
import functools
import logging
import os
import shutil
import signal
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import NodeLost, ProtocolError, SsiError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node import faults
from ssi.node.asking import FOREVER_S
from ssi.node.connections.connections import Connections
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.launcher import LEADS, Program
from ssi.node.migration import criu, landing, rewrite, room, transfer
from ssi.node.migration.arrival import GIVEN_UP, Arrival, Stage
from ssi.node.migration.barrier import Answer, Barrier, Question, Verdict
from ssi.node.migration.criu import Way
from ssi.node.migration.locks import Locks, end_takers
from ssi.node.migration.pagers import Pagers
from ssi.node.migration.standing import Standing
from ssi.node.migration.watched import Watched
from ssi.node.migration.wishes import File, Wishes
from ssi.node.pids import any_pid
from ssi.node.process.bodies import FD_MASK
from ssi.node.process.body import Body
from ssi.node.process.caller import MAX_PID
from ssi.node.process.descriptors import open_on_root
from ssi.node.process.device import Device
from ssi.node.process.family import Family
from ssi.node.process.ghost import Kind
from ssi.node.process.jobcontrol import group_of, session_of
from ssi.node.process.standins import StandIn
from ssi.node.relay.relays import Relays
from ssi.node.relay.saved import path_of
from ssi.node.tasks import Tasks
from ssi.node.waiting import close_by_thread

logger = logging.getLogger(__name__)

REMEMBERED = 1000


class Arrivals:
    def __init__(
        self, family: Family, device: Device, relays: Relays, barrier: Barrier, pagers: Pagers,
        connections: Connections, ics: Ics,
    ) -> None:  # fmt: skip
        self._connections = connections
        self._asking = family.asking
        self._locks = Locks(family.asking, ics)
        self._places = places = family.places
        self._bodies = places.bodies
        self._ghosts = places.ghosts
        self._family = family
        self._device = device
        self._relays = relays
        self._barrier = barrier
        self._pagers = pagers
        self._standing = Standing(places, pagers, self._locks)
        self._all: dict[str, Arrival] = {}
        self._lost: collections.deque[str] = collections.deque(maxlen=REMEMBERED)
        """Failed moves for which this node gave up a ghost or stand-in."""
        self._tasks = Tasks()
        self._ready = asyncio.Event()
        """Set when the arrivals of the previous ssid are known."""
        ics.serve("arrive", self._answer_arrive)
        ics.serve("arrive-ready", self._answer_ready)
        ics.serve("arrive-end", self._answer_end)

    @property
    def moves(self) -> set[str]:
        """The moves that are under way."""
        return set(self._all)

    async def take_over(self) -> None:
        """Await the verdict on the previous ssid's ready arrivals; end its other arrivals.

        The bodies have been found.
        """
        room.FOLDER.mkdir(mode=0o700, exist_ok=True)
        lost = []
        for folder in room.FOLDER.iterdir():
            arrival = Arrival.find(folder)
            if arrival is None:
                lost.append(folder)
                continue
            arrival.body = self._bodies.find_arriving(arrival.wishes.ghost)
            self._add(arrival)
            self._tasks.spawn(self._await_word(arrival))
        for body in self._bodies.arriving:
            if not any(arrival.body is body for arrival in self._all.values()):
                # The body must end before the process can arrive again.
                await self._end_body(body)
        for folder in lost:
            if (folder / GIVEN_UP).exists():
                self._lost.append(folder.name)
            await self._end_helpers(folder.name)
            shutil.rmtree(folder, ignore_errors=True)
        self._ready.set()

    def _add(self, arrival: Arrival) -> None:
        self._all[arrival.move] = arrival
        self._barrier.moves[arrival.move] = lambda question, number, asker: self._hear(
            arrival, question, number, asker
        )

    async def _await_word(self, arrival: Arrival) -> None:
        """Get the source's verdict on the arrival, or find the verdict if the source is dead."""
        try:
            question = {"move": arrival.move}
            answer = await self._asking.ask(
                arrival.source, "depart-end", question, within_s=FOREVER_S
            )
            goes_on = wire.get_flag(answer, "goes_on")
        except NodeLost:
            await arrival.wait_settled()
            goes_on = await self._is_last(arrival)
        await self._hear_word(arrival, goes_on=goes_on)

    async def _hear_word(self, arrival: Arrival, *, goes_on: bool) -> None:
        if not goes_on:
            arrival.reach(Stage.REFUSED)
        await arrival.wait_settled()
        await self._end(arrival, goes_on=goes_on)

    async def _is_last(self, arrival: Arrival) -> bool:
        """Tell whether the restored copy counts as the process, given that the source is dead."""
        if arrival.body is None:
            return True
        with contextlib.suppress(NodeLost):
            words = {"id": arrival.wishes.ghost}
            answer = await self._asking.ask(arrival.wishes.home, "ghost-where", words)
            return wire.get_int(answer, "node", 0, MAX_NODE) == self._places.node
        # The home, which would see the death, is dead too: only this copy is left.
        return True

    async def _answer_arrive(self, call: Call) -> Message:
        move = wire.get_text(call.body, "move")
        if not move.isalnum() or len(move) > 32:
            raise SsiError(f"a move called {move!r:.60}")
        await self._ready.wait()
        self._asking.check_stays()
        await criu.learn_kernel()
        lazy = wire.get_int(call.body, "way", 0, len(Way) - 1) == Way.LATER
        room.check(
            wire.get_int(call.body, "pages", 0, 2**40), self._pagers.count_missing(), lazy=lazy
        )
        folder = await room.make(move)
        try:
            wishes = await self._receive(call, folder)
            self._asking.check_stays()
        except BaseException:
            shutil.rmtree(folder, ignore_errors=True)
            raise
        arrival = Arrival(folder, call.node, wishes, lazy=lazy)
        self._add(arrival)
        # Not in the caller's task: the connection to the caller may break meanwhile.
        arrival.settling = self._tasks.spawn(self._settle(arrival))
        # The task may have no caller left to receive its exception.
        arrival.settling.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(arrival.settling)
        return {}

    async def _settle(self, arrival: Arrival) -> None:
        """Restore and hold the process, and record the arrival; raises CannotMove."""
        self._tasks.spawn(self._await_word(arrival))
        pid, wishes = arrival.pid, arrival.wishes
        try:
            faults.hit("arrival-begun")
            rewrite.set_clocks(arrival.folder, wishes.clocks.now())
            await self._locks.check(wishes.locks)
            self._connections.expect(arrival.move, wishes.sockets, arrival.source)
            # CRIU looks at the process in /proc.
            self._places.arriving.add(pid)
            await self._places.tell_move(pid)
            # A stand-in would reap a child that ends after the placeholders are chosen.
            async with self._standing.holding_children(arrival):
                await self._restore_with_children(arrival)
            arrival.save()
            faults.hit("arrival-ready", arrival.criu_pid)
        except BaseException:
            await self._end(arrival, goes_on=False)
            raise

    async def _restore_with_children(self, arrival: Arrival) -> None:
        """Restore and hold the process in the place that this node has; raises CannotMove."""
        pid, wishes = arrival.pid, arrival.wishes
        try:
            away = await self._family.expect(pid, wishes.children, arrival.folder)
        except OSError as error:
            raise criu.CannotMove(error.strerror or "its children have no place") from error
        highest = max(rewrite.find_highest(arrival.folder), *(child.pid for child in away), 0)
        # Threads and children of the process may have PIDs of any node.
        with any_pid(self._places.node, highest):
            if ghost := self._ghosts.find(pid):
                await self._standing.restore(arrival, ghost)
            elif wishes.home == self._places.node:
                raise criu.CannotMove("its ghost has been killed")
            elif not await self._places.stand_ins.make_room(pid):
                await self._standing.restore_for_stand_in(arrival)
            else:
                await self._restore(arrival)

    async def _receive(self, call: Call, folder: Path) -> Wishes:
        """Receive images and pages into a folder; return the source's wishes."""
        way = Way(wire.get_int(call.body, "way", 0, len(Way) - 1))
        pid = wire.get_int(call.body, "pid", 1, MAX_PID)
        ghost = self._ghosts.find(pid)
        takes_place = ghost is not None and ghost.kind == Kind.PLACEHOLDER
        try:
            with landing.Landing(self._places.node, call.node) as place:
                await call.send({**place.describe(), "takes_place": takes_place})
                connection = await place.accept()
            with connection:
                if way == Way.LATER:
                    await transfer.alone(connection, transfer.receive_images, folder)
                else:
                    own, apart = wire.get_int(call.body, "own", 0, 2**40), way == Way.AT_ONCE
                    receive = functools.partial(transfer.receive_all, expected=own, apart=apart)
                    came = await transfer.alone(connection, receive, folder)
                    logger.info(
                        "move %s: %d pages in %.4f s, the first after %.4f s",
                        folder.name, came.pages, came.seconds, came.read,
                    )  # fmt: skip
                word = await call.receive()
                if word is None:
                    raise ProtocolError("a move without a description")
                wishes = wire.load(Wishes, word)
                if way == Way.LATER:
                    self._pagers.start(folder, wishes.pid, call.node, connection)
        except OSError as error:
            raise criu.CannotMove(f"node{self._places.node} gets no images: {error}") from error
        return wishes

    # -- to a node without a ghost or stand-in of the process ------------------------------------

    async def _restore(self, arrival: Arrival) -> None:
        """Restore and hold the process; raises CannotMove."""
        wishes = arrival.wishes
        arrival.body = body = self._bodies.expect(
            wishes.ghost, wishes.home, wishes.tty, pinned=wishes.pinned
        )
        try:
            program, above = await self._find_place(arrival, body)
            with criu.opened(arrival.folder) as (fds, numbers):
                await self._bodies.run_program(
                    body, program, above, dict(zip(numbers, fds, strict=True))
                )
            if body.pid != arrival.pid:
                raise criu.CannotMove(f"PID {arrival.pid} is another's on this node")
            await arrival.wait_ready(self._bodies.wait_end(body), self._locks)
        except (OSError, SsiError) as error:
            raise criu.CannotMove(f"the process cannot be restored: {error}") from error

    async def _find_place(self, arrival: Arrival, body: Body) -> tuple[Program, StandIn | None]:
        """Return the program that becomes the process, and the stand-in that is its parent."""
        wishes = arrival.wishes
        leads = wishes.session == wishes.pid
        group = LEADS if wishes.group == wishes.pid else wishes.group
        body.devices = wishes.devices
        parents = [wishes.parent, *wishes.ancestors]
        session = wishes.parent if leads else wishes.session
        above = await self._bodies.place(body, parents, session, group)
        if leads or above is None:
            rewrite.take_place(arrival.folder, wishes.pid, wishes.pid)
            return dataclasses.replace(arrival.program, session=True, group=LEADS), above
        if group != LEADS and session_of(above.pid) != session:
            # A stand-in keeps the session for which it was made, and the group is not there.
            group = group_of(above.pid)
        rewrite.take_place(
            arrival.folder, wishes.pid if group == LEADS else group, session_of(above.pid)
        )
        return dataclasses.replace(arrival.program, session=False, group=group), above

    # -- the end of an arrival ------------------------------------------------------------------

    async def _end(self, arrival: Arrival, *, goes_on: bool) -> None:
        """Let the process run, or kill the process; only the first call counts."""
        if arrival.ending is None:
            # Not in a caller's task: the connection to the caller may break meanwhile.
            arrival.ending = self._tasks.spawn(self._tell_end(arrival, goes_on=goes_on))
        await asyncio.shield(arrival.ending)

    async def _tell_end(self, arrival: Arrival, *, goes_on: bool) -> None:
        if goes_on:
            # The requester of the move need not wait for the rest, and CRIU takes the processor as
            # soon as CRIU has the verdict.
            self._tasks.spawn(self._tell_runs(arrival))
            await asyncio.sleep(0)
        body = arrival.body
        self._places.arriving.discard(arrival.pid)
        if arrival.stood:
            arrival.stood.close()
        if goes_on and body:
            self._bodies.begin(body)
        if goes_on:
            await self._connections.begin(arrival.move)
        arrival.reach(Stage.GOES_ON if goes_on else Stage.ENDS)
        await self._relays.begin(arrival.move, goes_on=goes_on)
        faults.hit("arrival-ended", arrival.criu_pid)
        # The record must stay for the next ssid until CRIU has the verdict.
        if arrival.restorer:
            if not goes_on:
                arrival.restorer.kill()
            await arrival.restorer.wait_end()
        if goes_on:
            self._places.tell_arrival(arrival.pid, arrival.source)
        else:
            if body:
                await self._end_body(body)
            await self._end_helpers(arrival.move)
            await self._connections.refuse(arrival.move)
        self._family.settle(arrival.pid, goes_on=goes_on)
        if arrival.given_up and not goes_on:
            self._lost.append(arrival.move)
            await self._family.tell_lost(arrival.pid, arrival.source)
        del self._all[arrival.move]
        self._barrier.moves.pop(arrival.move, None)
        shutil.rmtree(arrival.folder, ignore_errors=True)

    async def _tell_runs(self, arrival: Arrival) -> None:
        with contextlib.suppress(SsiError):
            await self._asking.ask(arrival.source, "depart-runs", {"move": arrival.move})

    async def _end_helpers(self, move: str) -> None:
        """Kill the pager and the lock takers of a process that has ended without running here."""
        self._pagers.kill(move)
        await asyncio.to_thread(end_takers, move)

    async def _end_body(self, body: Body) -> None:
        """Kill and drop a body that will not run here."""
        if body.pid and body.status is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(body.pid, signal.SIGKILL)
            await self._bodies.wait_end(body)
        await self._bodies.drop(body)

    async def _hear(self, arrival: Arrival, question: Question, number: int, asker: int) -> Answer:
        if question == Question.READY:
            arrival.reach(Stage.READY)
            await arrival.wait(Stage.GOES_ON)
            goes_on = arrival.stage == Stage.GOES_ON and await arrival.has_locks()
            return Answer(Verdict.GO_ON if goes_on else Verdict.KILL)
        if arrival.stage < Stage.GOES_ON:
            if question == Question.CRIU and not arrival.restorer:
                self._watch_restorer(arrival, asker)
                faults.hit("arrival-restoring", asker)
                return Answer(Verdict.GO_ON)
            if question == Question.FILE:
                return await self._give_file(arrival, number, asker)
            if question == Question.LOCK:
                arrival.takers.append(Watched(number))
                return Answer(Verdict.GO_ON)
        if asker == arrival.pid:
            return await self._standing.hear(arrival, question, number)
        return Answer(Verdict.REFUSED)

    async def _give_file(self, arrival: Arrival, entry: int, asker: int) -> Answer:
        file = next((one for one in arrival.wishes.files if one.entry == entry), None)
        if file is None:
            return Answer(Verdict.REFUSED)
        try:
            if file.opened:
                fd = await asyncio.to_thread(open_on_root, file.opened, asker)
            else:
                fd = await self._open(arrival, file)
        except OSError as error:
            # A repeated request would fail as well.
            logger.warning("move %s: file %d: %s", arrival.move, entry, error)
            return Answer(Verdict.REFUSED)
        return Answer(Verdict.GO_ON, fd)

    def _watch_restorer(self, arrival: Arrival, pid: int) -> None:
        arrival.restorer = restorer = Watched(pid)

        async def watch() -> None:
            await restorer.ended.wait()
            arrival.reach(Stage.FAILED)

        self._tasks.spawn(watch())

    async def _open(self, arrival: Arrival, file: File) -> int:
        """Return a descriptor for an open file of the process."""
        flags = file.flags & (os.O_ACCMODE | os.O_NONBLOCK)
        saved = path_of(arrival.folder, file.entry)
        if (stood := arrival.stood) and stood.has(file):
            own = stood.kept[file.fd]
            return await self._relays.bring_home(own, saved, flags) if file.relay else os.dup(own)
        if file.process:
            return await self._device.open(file.process, flags)
        owner, is_own = arrival.body, file.ghost == arrival.wishes.ghost
        if not file.node or (owner is None and is_own):
            handle = FD_MASK  # this handle leads nowhere: EIO
            opened = await self._device.open(handle, flags)
        else:
            if owner is None or not is_own:
                owner = self._bodies.link(file.ghost, file.node)
            handle = self._bodies.handle_of(owner, file.fd)
            opened = await self._device.open(handle, flags)
            self._bodies.count(handle)
        if not file.relay:
            return opened
        try:
            return await self._relays.add(handle, opened, saved, flags)
        finally:
            await close_by_thread(opened)

    async def _answer_ready(self, call: Call) -> Message:
        """Tell whether a process is restored and held, once that is known, or lost in its place."""
        await self._ready.wait()
        move = wire.get_text(call.body, "move")
        if arrival := self._all.get(move):
            await arrival.wait_settled()
        is_ready = move in self._all and self._all[move].is_saved
        return {"ready": is_ready, "given_up": move in self._lost}

    async def _answer_end(self, call: Call) -> Message:
        """Apply the source's verdict: the process runs here, or is killed."""
        await self._ready.wait()
        if arrival := self._all.get(wire.get_text(call.body, "move")):
            await self._hear_word(arrival, goes_on=wire.get_flag(call.body, "goes_on"))
        return {}

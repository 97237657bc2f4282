# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes that leave this node."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import logging
import secrets
import shutil
import socket
from collections.abc import AsyncIterator
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import NodeLost, SsiError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node import faults
from ssi.node.connections.connections import Connections
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics, Stream
from ssi.node.migration import landing, pagers, threads
from ssi.node.migration.criu import CannotMove, Changed, Way
from ssi.node.migration.departure import DECIDED, Departure, Stage
from ssi.node.migration.dumps import FOLDER, STAYS, Dumps
from ssi.node.migration.files import Files, find_shared
from ssi.node.migration.handover import Handover
from ssi.node.migration.obstacles import Obstacles, check_right, raise_refusal
from ssi.node.migration.watched import (
    STILL_S,
    CriuKilled,
    Fate,
    wait_first,
)
from ssi.node.process.caller import MAX_PID, Caller
from ssi.node.process.family import Family, list_children
from ssi.node.process.foreign import Foreign
from ssi.node.processes import is_ending, is_fork, read_status
from ssi.node.tasks import Tasks
from ssi.node.waiting import wait_until

logger = logging.getLogger(__name__)

LOOKS = 3
EXECUTES_S = 0.5
"""A child that has not begun its own program by then goes on with its parent's."""
REMEMBERED_S = 300.0
"""A caller that has missed the answer to a move repeats its request within this time."""
TRIES = 3
CHANGES = 4
"""A move begins again so many times if the process has changed meanwhile."""


class Departures:
    def __init__(
        self, foreign: Foreign, family: Family, files: Files, dumps: Dumps, obstacles: Obstacles,
        connections: Connections, ics: Ics,
    ) -> None:  # fmt: skip
        self._foreign = foreign
        self._connections = connections
        self._obstacles = obstacles
        self._asking = family.asking
        self._places = family.places
        self._bodies = family.places.bodies
        self._family = family
        self._files = files
        self._handover = Handover(family, files, connections)
        self._dumps = dumps
        self._ics = ics
        self._wanted: set[int] = set()
        """Processes for whose move a caller waits."""
        self._ready = asyncio.Event()
        """Set when the departures of the previous ssid are known."""
        self._all: dict[str, Departure] = {}
        self._asked: dict[str, asyncio.Task[Message]] = {}
        """Requested moves: a caller that repeats a request has missed the answer."""
        self._pass_on = foreign.pass_on(self._answer_move)
        self._tasks = Tasks()
        ics.serve("child-left", self._hear_child_left)
        ics.serve("depart-end", self._answer_depart_end)
        ics.serve("depart-runs", self._hear_runs)
        ics.serve("move", self._answer_once)

    @property
    def moves(self) -> set[str]:
        """The moves that are under way."""
        return set(self._all)

    def is_leaving(self, pid: int) -> bool:
        """Tell whether a move of a process of this node is under way."""
        return pid in self._wanted

    # -- requests for a move ---------------------------------------------------------------------

    async def move(self, pid: int, target: int, caller: Caller, *, whole: bool = False) -> None:
        """Move a process of any node to `target`; raises SsiError with the reason for a failure.

        With `whole` the process waits on the target for all its memory, however large.
        """
        once = secrets.token_hex(8)
        words = {"pid": pid, "target": target, "caller": caller, "once": once, "whole": whole}
        answer: Message = {}
        for _ in range(TRIES):
            answer = await self._foreign.ask_where(pid, "move", words)
            # The process may have left the asked node, whose ssid died before answering.
            if answer["error"] != errno.ESRCH or await self._foreign.find(pid) is None:
                break
        raise_refusal(pid, answer)

    async def _answer_once(self, call: Call) -> Message:
        """Move the process only once, even if the connection to the caller breaks."""
        once = wire.get_text(call.body, "once")
        if once not in self._asked:
            self._asked[once] = move = asyncio.ensure_future(self._pass_on(call))
            later = asyncio.get_running_loop().call_later
            move.add_done_callback(lambda _: later(REMEMBERED_S, self._asked.pop, once))
        return await asyncio.shield(self._asked[once])

    async def _answer_move(self, call: Call) -> Message:
        pid = wire.get_int(call.body, "pid", 1, MAX_PID)
        target = wire.get_int(call.body, "target", 1, MAX_NODE)
        caller = wire.get(call.body, "caller", Caller)
        try:
            await self._ready.wait()
            # An arriving process that is still held would look like a process born here.
            await self._bodies.wait_arrived(pid)
            check_right(pid, caller)
            await self._move_alone(pid, target, whole=wire.get_flag(call.body, "whole"))
        except (ProcessLookupError, FileNotFoundError) as error:
            if is_ending(pid):
                return {"error": errno.ESRCH}
            # Another object was gone: the answer must not say that the process is gone.
            logger.exception("process %d stays", pid)
            return {
                "error": errno.EAGAIN,
                "reason": f"the process could not be looked at: {error!r}",
            }
        except SsiError as error:
            logger.info("process %d stays: %s", pid, error)
            number = errno.EHOSTDOWN if isinstance(error, NodeLost) else errno.EIO
            if isinstance(error, CannotMove):
                number = error.number
            return {"error": number, "reason": str(error)}
        return {"error": 0}

    async def _move_alone(self, pid: int, target: int, *, whole: bool) -> None:
        """Move a process unless the process is moving already."""
        if pid in self._wanted:
            raise CannotMove("the process is being moved already", number=errno.EALREADY)
        self._wanted.add(pid)
        try:
            for before in [one for one in self._all.values() if one.pid == pid]:
                # The process has come back since that move, or an earlier ssid began that move.
                await before.wait(Stage.STAYED)
                if before.resumed and before.goes_on and before.target == target:
                    return
            if target != self._places.node:
                await self._move_patiently(pid, target, whole=whole)
        finally:
            self._wanted.discard(pid)

    async def _move_patiently(self, pid: int, target: int, *, whole: bool) -> None:
        """Move a process, and begin again if the process has changed meanwhile."""
        for _ in range(CHANGES):
            try:
                return await self._move(pid, target, whole=whole)
            except Changed as error:
                logger.info("process %d: %s; the move begins again", pid, error)
        return await self._move(pid, target, whole=whole)

    async def _move(self, pid: int, target: int, *, whole: bool) -> None:
        """Return when the process runs on the target; raises CannotMove, ProcessLookupError."""
        departure = await self._begin(pid, target, whole=whole)
        moving = self._tasks.spawn(self._carry(departure))
        await wait_first([asyncio.shield(moving), departure.wait(Stage.RUNS)])
        if departure.goes_on and not moving.done():
            # The caller need not wait for the remaining steps.
            return
        try:
            await moving
        except CannotMove as error:
            if departure.dump.fate != Fate.GONE:
                raise
            # CRIU's errors about a process that has ended meanwhile are useless.
            raise ProcessLookupError(pid) from error

    # -- until the process is held ---------------------------------------------------------------

    async def _begin(self, pid: int, target: int, *, whole: bool) -> Departure:
        """Load CRIU for the process, unless an obstacle prevents the move; raises CannotMove."""
        if not self._asking.is_alive(target):
            raise CannotMove(f"node{target} is not up", number=errno.EHOSTDOWN)
        if threads.has_lost_first(pid):
            # The later steps would take such a process for ended.
            raise CannotMove(threads.LOST_FIRST, number=errno.EBUSY)
        await self._dumps.make_ready(pid)
        dump = self._dumps.load(pid, pagers.choose_way(pid, whole=whole))
        departure = Departure(dump, target, self._bodies.find(pid))
        self._all[departure.move] = departure
        return departure

    def _end(self, departure: Departure) -> None:
        del self._all[departure.move]
        self._tasks.spawn(self._files.relays.settle(departure.move, left=departure.goes_on))
        departure.reach(Stage.LEFT if departure.goes_on else Stage.STAYED)

    async def _carry(self, departure: Departure) -> None:
        """Move the process; raises SsiError, ProcessLookupError if the process stays."""
        pid, target = departure.pid, departure.target
        logger.info("move %s: process %d to node%d", departure.move, pid, target)
        # Meanwhile the target prepares for the process, and CRIU loads.
        looking = asyncio.ensure_future(self._look(departure))
        looking.add_done_callback(lambda task: task.cancelled() or task.exception())
        try:
            async with self._reach(departure) as (stream, connection):
                await looking
                await self._carry_out(departure, stream, connection)
            logger.info("move %s: seconds: %s", departure.move, departure.dump.tell_times())
        except SsiError:
            # An obstacle tells the user more than an unreachable node does.
            await looking
            raise
        finally:
            looking.cancel()
            await self._dumps.end(departure.dump)
            if not departure.goes_on:
                await self._connections.stay(departure.move)
            self._end(departure)
            await self._places.tell_move(pid)

    async def _look(self, departure: Departure) -> None:
        """Look for obstacles to the move; raises CannotMove, ProcessLookupError."""
        looks = 1
        while found := await self._obstacles.find(departure.pid):
            if looks == LOOKS or not await _have_executed(departure.pid):
                raise CannotMove("; ".join(found), number=errno.EBUSY)
            looks += 1
        self._handover.check_parent(departure)
        if departure.goes_home and read_status(departure.pid).get("NoNewPrivs") == ["1"]:
            # The ghost becomes the process through a set-user-ID root program.
            raise CannotMove("the process may get no new privileges, and so cannot come home")

    @contextlib.asynccontextmanager
    async def _reach(self, departure: Departure) -> AsyncIterator[tuple[Stream, socket.socket]]:
        """Announce the process to the target; yield the ICS call and a connection for bytes."""
        words = {
            "move": departure.move, "pid": departure.pid, "way": departure.dump.way,
            "pages": pagers.count_pages(departure.pid), "own": pagers.count_own(departure.pid),
        }  # fmt: skip
        async with self._ics.call(departure.target, "arrive", words) as stream:
            place = await stream.receive()
            if place is None:
                await stream.answer()
                raise CannotMove(f"node{departure.target} does not expect the process")
            departure.takes_place = wire.get_flag(place, "takes_place")
            try:
                way = await landing.connect(self._places.node, departure.target, place)
            except OSError as error:
                raise CannotMove(f"node{departure.target} is out of reach: {error}") from error
            with way:
                yield stream, way

    async def _carry_out(
        self, departure: Departure, stream: Stream, connection: socket.socket
    ) -> None:
        """Dump the process, and have the target restore the process; raises CannotMove."""
        dump = departure.dump
        if waiting := await self._connections.close(departure.move, departure.pid):
            raise CannotMove(
                f"the process has not accepted {waiting} connections", number=errno.EAGAIN
            )
        dump.prepare = functools.partial(self._inspect_frozen, departure)
        dump.begin(connection)
        refused = asyncio.ensure_future(stream.answer())
        is_dumped = False
        try:
            faults.hit("departure-begun", dump.criu.pid)
            await dump.wait_dumped(refused)
            is_dumped = True
            faults.hit("departure-dumped", dump.criu.pid)
            await self._handover.hand_over(departure, stream, connection)
        finally:
            dump.decide(STAYS)
            if dump.way == Way.LATER or not is_dumped:
                # CRIU may be waiting for the receiver of the pages, and so may the page server.
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
            await dump.criu.wait_end()

    async def _inspect_frozen(self, departure: Departure) -> None:
        """Find the facts on which the move rests, and hold the packets back; raises CannotMove.

        The process ran after the first inspection. A frozen process shares nothing new, so CRIU
        reads the final state of each object that is private now. Another object may look private
        later, when its other users have changed it and gone.
        """
        pid = departure.pid
        if found := await self._obstacles.find(pid, tracer=departure.dump.criu.pid):
            raise Changed("; ".join(found), number=errno.EBUSY)
        departure.shared = await asyncio.to_thread(find_shared, pid)
        # Nothing would release the packets of a move that has ended during the inspection.
        if departure.dump.is_decided:
            raise CannotMove("the move has ended")
        try:
            self._connections.hold(departure.move, pid)
        except OSError as error:
            raise Changed(f"its connections: {error}", number=errno.EAGAIN) from error

    # -- departures that an earlier ssid began ---------------------------------------------------

    async def settle(self) -> None:
        """Wait until all pending tasks are done."""
        await self._tasks.wait()

    async def take_over(self) -> None:
        """Finish the previous ssid's departures; a process not ready on its target stays here."""
        FOLDER.mkdir(mode=0o700, exist_ok=True)
        for folder in FOLDER.iterdir():
            if departure := Departure.find(folder, self._bodies):
                departure.children = self._family.list_children(departure.pid)
                self._dumps.add(departure.dump)
                self._all[departure.move] = departure
                self._tasks.spawn(self._finish(departure))
            elif not self._dumps.has(folder):
                self._tasks.spawn(_remove(folder))
        self._ready.set()

    async def _finish(self, departure: Departure) -> None:
        try:
            if not (departure.folder / DECIDED).exists():
                if not await self._handover.ask_target(departure, "ready"):
                    await self._handover.look_after_ghost(departure)
                    raise CannotMove("the process was not ready yet")
                is_held = departure.plan.kind and not departure.dump.criu.ended.is_set()
                if not departure.body and not is_held:
                    # CRIU released the process while no ssid ran.
                    raise CriuKilled
                await self._handover.decide(departure)
            await self._handover.commit(departure)
        except SsiError as error:
            logger.warning("move %s: %s", departure.move, error)
        finally:
            if not departure.goes_on:
                await self._connections.stay(departure.move)
            self._dumps.forget(departure.dump)
            self._end(departure)

    # -- calls from other nodes ------------------------------------------------------------------

    async def _hear_child_left(self, call: Call) -> Message:
        """Note a child's new place once its parent rests: a move has its own list of children."""
        parent, pid = (wire.get_int(call.body, key, 1, MAX_PID) for key in ("parent", "pid"))
        await self._ready.wait()
        while moving := [one for one in self._all.values() if one.pid == parent]:
            await moving[0].wait(Stage.STAYED)
        self._family.hear_left(parent, pid, wire.get_int(call.body, "home", 1, MAX_NODE))
        return {}

    async def _answer_depart_end(self, call: Call) -> Message:
        """Tell whether a process goes on at the target, once the departure is over."""
        await self._ready.wait()
        departure = self._all.get(wire.get_text(call.body, "move"))
        if departure:
            await departure.wait(Stage.STAYED)
        return {"goes_on": bool(departure and departure.goes_on)}

    async def _hear_runs(self, call: Call) -> Message:
        """Note that a process runs on the target."""
        departure = self._all.get(wire.get_text(call.body, "move"))
        if departure and departure.goes_on:
            await self._places.tell_move(departure.pid)
            departure.reach(Stage.RUNS)
        return {}


async def _remove(folder: Path) -> None:
    """Remove images that CRIU may still be writing; CRIU learns later that the move is off."""

    def is_removed() -> bool:
        shutil.rmtree(folder, ignore_errors=True)
        return not folder.exists()

    await wait_until(is_removed, within_s=STILL_S)


async def _have_executed(parent: int) -> bool:
    """Wait until children have begun their programs: before that they share all descriptors."""
    forks = [pid for pid in list_children(parent) if is_fork(pid)]
    return await wait_until(lambda: not any(map(is_fork, forks)), within_s=EXECUTES_S)

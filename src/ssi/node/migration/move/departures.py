# SPDX-License-Identifier: GPL-2.0-or-later
"""The source's side of a migration: accepts the request, and dumps the processes.

inspection.py checks the processes, and handover.py runs the commit protocol after the dump.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import functools
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from ssi.common.errors import NodeLost, SsiError
from ssi.node.base.caller import Caller
from ssi.node.base.surviving import surviving
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import unless_failed, wait_until
from ssi.node.cluster.ics.ics import Ics, Stream
from ssi.node.cluster.ics.server import Call
from ssi.node.migration.criu.criu import CannotMove, Changed, TransferMode
from ssi.node.migration.criu.watched import STILL_S, Fate, wait_first
from ssi.node.migration.move import messages
from ssi.node.migration.move.departure import Departure, DepartureStage, Leaver
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.description import Describer
from ssi.node.migration.move.dumps import STAYS, Dumps
from ssi.node.migration.move.handover import Handover
from ssi.node.migration.move.inspection import Inspection, check_accepted
from ssi.node.migration.obstacles import threads
from ssi.node.migration.obstacles.obstacles import (
    raise_refusal,
)
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.lifecycle.body import on_move_end
from ssi.node.process.lifecycle.messages import ChildLeft
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.local.remedies import Obstacle, Remedy
from ssi.node.process.table.inquiries import NOBODY, Reply
from ssi.node.process.table.recovery import Recovered
from ssi.node.process.wiring import ProcessTable

logger = logging.getLogger(__name__)

REMEMBERED_S = 300.0
"""How long an answer is kept. A request that is repeated later starts a new migration."""
TRIES = 3
MOVING = "the process is already being migrated"
CHANGES = 4
"""How often a migration starts again if the process has changed meanwhile."""


class Departures:
    """Handles all migrations from this node.

    A process has at most one departure at a time. A second request is refused while a caller waits
    for the first, and otherwise waits until the earlier departure is over. A repeated request gets
    the first one's answer. No migration begins before the recovery is complete.

    A process whose migration fails gets its connections back. protocol.py decides which copy runs.
    """

    def __init__(
        self, table: ProcessTable, dependencies: Dependencies, dumps: Dumps, ics: Ics
    ) -> None:
        self._remote_calls = table.remote_calls
        self._rpc = table.rpc
        self._locator = table.locator
        self._kernel = table.locator.kernel
        self._bodies = table.bodies
        self._relatives = table.relatives
        self._recovery = table.recovery
        self._criu = dependencies.criu
        self._connections = dependencies.connections
        self._relays = dependencies.relays
        self._inspection = Inspection(table.relatives, dependencies)
        self._describer = Describer(table.relatives, dependencies)
        self._handover = Handover(table.relatives, dependencies)
        self._shared_objects = dependencies.shared_objects
        self._dumps = dumps
        self._ics = ics
        self._all: dict[str, Departure] = {}
        self._asked: dict[str, asyncio.Task[Reply]] = {}
        """The requested migrations, kept for a caller that has missed the answer and repeats."""
        self._pass_on = table.remote_calls.pass_on(self._move_once)
        self._tasks = Tasks()
        self._load()
        table.recovery.chores[Recovered.ALL].append(self._thaw_unrecorded)
        table.recovery.serve(
            ChildLeft.answered_by(self._answer_child_left),
            messages.AwaitVerdict.answered_by(self._answer_depart_end),
            messages.Runs.answered_by(self._answer_runs),
            messages.Move.answered_by(self._answer_once),
            after=Recovered.ALL,
        )

    @property
    def moves(self) -> set[str]:
        """The IDs of the migrations in progress."""
        return set(self._all)

    # -- requests for a migration ----------------------------------------------------------------

    async def move(
        self,
        pid: int,
        target: int,
        caller: Caller,
        scope: Scope = Scope.PROCESS,
        *,
        whole: bool = False,
    ) -> None:
        """Move a process of any node to `target`; raises SsiError with the reason for a failure.

        With `whole` the process waits on the target for all its memory, however large. The
        processes of `scope` migrate together, or not at all.
        """
        request = messages.Move(pid, target, caller, self._kernel.make_id(), whole, scope)
        reply = NOBODY
        for _ in range(TRIES):
            reply = await self._remote_calls.ask_where(request)
            # The process may have left the asked node, whose ssid died before answering.
            if reply.error != errno.ESRCH or await self._remote_calls.find(pid) is None:
                break
        raise_refusal(pid, reply)

    async def _answer_once(self, request: messages.Move, call: Call) -> Reply:
        """Give a repeated request the same answer, wherever the process is by now."""
        passed = dataclasses.replace(request, hops=request.hops + 1)
        key = f"{request.once}/{request.hops}"
        return await self._do_once(key, lambda: self._pass_on(passed, call))

    async def _move_once(self, request: messages.Move) -> Reply:
        """Migrate the process only once, whichever route a repeated request takes."""
        return await self._do_once(request.once, lambda: self._answer_move(request))

    async def _do_once(self, key: str, work: Callable[[], Awaitable[Reply]]) -> Reply:
        """Finish `work` and keep its reply, even if the connection to the caller breaks."""
        if key not in self._asked:
            self._asked[key] = task = asyncio.ensure_future(work())
            later = asyncio.get_running_loop().call_later
            task.add_done_callback(lambda _: later(REMEMBERED_S, self._asked.pop, key))
        return await asyncio.shield(self._asked[key])

    async def _answer_move(self, request: messages.Move) -> Reply:
        pid = request.pid
        try:
            # The process is CRIU now, which belongs to root.
            if Transit.RETURNING in self._locator.transit_of(pid):
                return Reply(errno.EALREADY, text=str(Obstacle(MOVING, Remedy.WAIT)))
            self._criu.check_right(pid, request.caller)
            await self._move_alone(request)
        except (ProcessLookupError, FileNotFoundError) as error:
            if self._kernel.is_ending(pid):
                return NOBODY
            # Another object was gone: the answer must not say that the process is gone.
            logger.exception("process %d stays", pid)
            return Reply(errno.EAGAIN, text=f"the process could not be inspected: {error!r}")
        except SsiError as error:
            logger.info("process %d stays: %s", pid, error)
            number = errno.EHOSTDOWN if isinstance(error, NodeLost) else errno.EIO
            if isinstance(error, CannotMove):
                number = error.number
            return Reply(number, text=str(Obstacle.of(error)))
        return Reply()

    async def _move_alone(self, request: messages.Move) -> None:
        """Move a process unless the process is moving already."""
        pids, target = set(self._look_at(request).pids), request.target
        if any(Transit.LEAVING in self._locator.transit_of(pid) for pid in pids):
            raise CannotMove(MOVING, hint=Remedy.WAIT, number=errno.EALREADY)
        self._locator.begin_departure(request.once, pids)
        try:
            for before in [one for one in self._all.values() if pids.intersection(one.pids)]:
                # The process has returned since that migration, or an earlier ssid began it.
                await before.wait(DepartureStage.STAYED)
                is_same = before.target == target and request.pid in before.pids
                if before.resumed and before.continues and is_same:
                    return
            if target != self._locator.node:
                await self._move_patiently(request)
        finally:
            self._locator.end_transit(request.once)

    def _look_at(self, request: messages.Move) -> ProcessSet:
        return self._criu.look_at(request.pid, request.scope)

    async def _move_patiently(self, request: messages.Move) -> None:
        """Move a process, and begin again if the process has changed meanwhile."""
        for _ in range(CHANGES):
            try:
                return await self._move(request)
            except Changed as error:
                logger.info("process %d: %s; retrying the migration", request.pid, error)
        return await self._move(request)

    async def _move(self, request: messages.Move) -> None:
        """Return when the process runs on the target; raises CannotMove, ProcessLookupError."""
        pid, target = request.pid, request.target
        if not self._rpc.is_alive(target):
            raise CannotMove(f"node{target} is not up", number=errno.EHOSTDOWN)
        if self._rpc.is_cordoned(target) and not self._rpc.is_leaving:
            raise CannotMove(
                f"node{target} is cordoned", hint=Remedy.UNCORDON, number=errno.EHOSTDOWN
            )
        if self._criu.has_lost_first(pid):
            # The later steps would treat such a process as exited.
            raise CannotMove(threads.LOST_FIRST, number=errno.EBUSY)
        await self._dumps.make_ready(self._look_at(request))
        while relative := self._find_leaving_relative(pid):
            await relative.wait(DepartureStage.CONTINUES)
        processes = self._look_at(request)
        members = [self._make_member(one) for one in processes.pids]
        dump = self._dumps.load(processes, self._criu.choose_mode(processes, whole=request.whole))
        departure = Departure(dump, target, members)
        dump.prepare = functools.partial(self._on_frozen, departure, request)
        self._all[departure.move] = departure
        moving = self._tasks.spawn(self._carry(departure))
        await wait_first([asyncio.shield(moving), departure.wait(DepartureStage.RUNS)])
        if departure.continues and not moving.done():
            # The caller need not wait for the remaining steps.
            return
        try:
            await moving
        except CannotMove as error:
            if departure.dump.fate != Fate.GONE:
                raise
            # CRIU's errors about a process that has exited meanwhile are useless.
            raise ProcessLookupError(pid) from error

    async def _on_frozen(self, departure: Departure, request: messages.Move) -> None:
        """Settle the members, as a process tree may have grown or shrunk, and inspect them."""
        departure.processes = processes = departure.dump.look()
        if (processes.pids[1:] or departure.descendants) and not departure.dump.is_decided:
            for pid in processes.pids[1:]:
                phases = self._locator.transit_of(pid)
                if phases & ~Transit.LEAVING or (phases and pid not in departure.pids):
                    raise Changed(
                        f"its descendant {pid} is being migrated",
                        hint=Remedy.WAIT,
                        number=errno.EALREADY,
                    )
                try:
                    self._criu.check_right(pid, request.caller)
                except CannotMove as error:
                    raise CannotMove(
                        f"its descendant {pid}: {error}", number=error.number
                    ) from None
            departure.members = [departure.first, *map(self._make_member, processes.pids[1:])]
            self._locator.begin_departure(request.once, processes.pids)
            await self._locator.notify_freeze(departure.move, processes.pids)
        await self._inspection.check_frozen(departure, processes)

    def _make_member(self, pid: int) -> Leaver:
        start_time = self._kernel.find_start(pid)
        return Leaver(pid, start_time, self._bodies.find(pid), self._kernel.make_id())

    def _find_leaving_relative(self, pid: int) -> Departure | None:
        """Return the undecided departure of a body's parent, or of a child that is a body.

        What either of the two leaves here depends on whether the other is here.
        """
        parent_of = self._kernel.parent_of
        for one in self._all.values():
            is_child = one.first.body and parent_of(one.first.pid) == pid
            is_parent = self._bodies.find(pid) and parent_of(pid) in one.pids
            if one.stage is DepartureStage.MOVES and (is_child or is_parent):
                return one
        return None

    # -- until the process is dumped -------------------------------------------------------------

    def _end(self, departure: Departure) -> None:
        del self._all[departure.move]
        node = departure.target if departure.continues else self._locator.node
        self._locator.notify_outcome(departure.move, node)
        self._shared_objects.open_gates(departure.move)
        for body in departure.bodies:
            self._bodies.apply(body, on_move_end)
        self._tasks.spawn(self._relays.settle(departure.move, left=departure.continues))
        departure.reach(DepartureStage.LEFT if departure.continues else DepartureStage.STAYED)

    async def _carry(self, departure: Departure) -> None:
        """Move the process; raises SsiError, ProcessLookupError if the process stays."""
        pid, target = departure.first.pid, departure.target
        logger.info("migration %s: process %d to node%d", departure.move, pid, target)
        # Meanwhile the target prepares for the process, and CRIU loads.
        inspecting = asyncio.ensure_future(self._inspection.check_running(departure))
        inspecting.add_done_callback(lambda task: task.cancelled() or task.exception())
        try:
            async with self._reach(departure) as (stream, connection):
                await inspecting
                await self._carry_out(departure, stream, connection)
            logger.info("migration %s: seconds: %s", departure.move, departure.dump.format_times())
        except SsiError:
            # A reason found by the inspection tells the user more than an unreachable node does.
            await inspecting
            raise
        finally:
            inspecting.cancel()
            await self._dumps.end(departure.dump)
            if not departure.continues:
                await self._connections.stay(departure.move)
            self._end(departure)
            for member in departure.pids:
                await self._locator.notify_move(member)

    @contextlib.asynccontextmanager
    async def _reach(
        self, departure: Departure
    ) -> AsyncIterator[tuple[Stream[None], socket.socket]]:
        """Announce the process to the target; yield the ICS call and a connection for bytes."""
        pid, *descendants = pids = departure.pids
        bodies = (body.now for body in departure.bodies)
        request = messages.Arrive(
            departure.move,
            pid,
            departure.dump.mode,
            await self._criu.measure(pids),
            0 if departure.scope.has_descendants else self._criu.count_own(pid),
            tuple(self._criu.list_instructions()),
            departure.scope,
            descendants,
            [(body.pid, body.known_as) for body in bodies if body.pid != body.known_as],
        )
        async with self._ics.call(departure.target, request) as stream:
            expected = await stream.receive(messages.Expected)
            if expected is None:
                await stream.answer()
                raise CannotMove(f"node{departure.target} does not expect the process")
            departure.takes_place = expected.takes_place
            self._kernel.hit("departure-connecting")
            connecting = self._criu.connect(self._locator.node, departure.target, expected.landing)
            try:
                # A lost target does not refuse the connection; only the call learns of the loss.
                connection = await unless_failed(stream.answer(), connecting)
            except OSError as error:
                raise CannotMove(f"node{departure.target} is unreachable: {error}") from error
            with connection:
                yield stream, connection

    async def _carry_out(
        self, departure: Departure, stream: Stream[None], connection: socket.socket
    ) -> None:
        """Dump the process, and have the target restore the process; raises CannotMove."""
        dump = departure.dump
        check_accepted(await self._connections.close(departure.move, departure.pids))
        await self._locator.notify_freeze(departure.move, departure.pids)
        dump.begin(connection)
        refused = asyncio.ensure_future(stream.answer())
        is_dumped = False
        try:
            self._kernel.hit("departure-begun", dump.criu.pid)
            await dump.wait_dumped(refused)
            is_dumped = True
            self._kernel.hit("departure-dumped", dump.criu.pid)
            specs = await self._describer.prepare(departure)
            await self._handover.hand_over(departure, specs, stream, connection)
        finally:
            dump.decide(STAYS)
            if dump.mode == TransferMode.LATER or not is_dumped:
                # CRIU may be waiting for the receiver of the pages, and so may the page server.
                with surviving("shut down a migration's connection", errno.ENOTCONN, errno.EBADF):
                    connection.shutdown(socket.SHUT_RDWR)
            await dump.criu.wait_end()

    # -- departures that an earlier ssid began ---------------------------------------------------

    async def settle(self) -> None:
        """Wait until all pending tasks are done."""
        await self._tasks.wait()

    def _load(self) -> None:
        self._criu.departures.mkdir(mode=0o700, exist_ok=True)
        for directory in sorted(self._criu.departures.glob("*")):
            if departure := Departure.find(directory, self._bodies, self._dumps):
                self._all[departure.move] = departure
                self._tasks.spawn(self._finish(departure))
            else:
                self._tasks.spawn(self._remove(directory))

    async def _thaw_unrecorded(self) -> None:
        """Release the bodies whose migrations had not been recorded yet."""
        moving = [body for departure in self._all.values() for body in departure.bodies]
        for body in self._bodies.cells:
            if body not in moving:
                self._bodies.apply(body, on_move_end)

    async def _remove(self, directory: Path) -> None:
        """Remove images that CRIU may still be writing. CRIU learns of the cancellation later."""

        def is_removed() -> bool:
            self._criu.remove_directory(directory)
            return not directory.exists()

        await wait_until(is_removed, timeout_s=STILL_S)

    async def _finish(self, departure: Departure) -> None:
        """Continue from the recorded step. A process that is not ready on its target stays."""
        await self._locator.notify_freeze(departure.move, departure.pids)
        await self._recovery.wait(Recovered.ALL)
        for member in departure.members:
            member.children = self._describer.list_children(departure, member)
        try:
            await self._handover.run(departure)
        except SsiError as error:
            logger.warning("migration %s: %s", departure.move, error)
        finally:
            await self._dumps.end(departure.dump)
            if not departure.continues:
                await self._connections.stay(departure.move)
            self._end(departure)

    # -- calls from other nodes ------------------------------------------------------------------

    async def _answer_child_left(self, request: ChildLeft, _: Call) -> None:
        """Record a child's new node after its parent's migration, which has its own child list."""
        while moving := [one for one in self._all.values() if request.parent in one.pids]:
            await moving[0].wait(DepartureStage.STAYED)
        self._relatives.on_child_left(request.parent, request.pid, request.home)

    async def _answer_depart_end(self, request: messages.AwaitVerdict, _: Call) -> bool:
        departure = self._all.get(request.move)
        if departure:
            await departure.wait(DepartureStage.STAYED)
        return bool(departure and departure.continues)

    async def _answer_runs(self, request: messages.Runs, _: Call) -> None:
        departure = self._all.get(request.move)
        if departure and departure.continues:
            self._locator.notify_outcome(departure.move, departure.target)
            for pid in departure.pids:
                await self._locator.notify_move(pid)
            departure.reach(DepartureStage.RUNS)

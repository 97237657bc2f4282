# SPDX-License-Identifier: GPL-2.0-or-later
"""The target's side of a migration: receives the images, restores the processes and resumes them.

reception.py runs the steps, and inplace.py restores a process in the place of an existing one.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import functools
import logging
import os
from pathlib import Path

from ssi.common.errors import ProtocolError, SsiError
from ssi.node.base import cgroups
from ssi.node.base.smallfiles import closing_fd, on_failure
from ssi.node.base.tasks import Tasks
from ssi.node.base.waiting import close_by_thread, wait_at_most
from ssi.node.cluster.ics.server import Call
from ssi.node.migration.criu import criu
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict
from ssi.node.migration.criu.criu import TransferMode
from ssi.node.migration.move import messages
from ssi.node.migration.move.arrival import CANCELLED, GIVEN_UP, Arrival, ArrivalStage, Newcomer
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.descendants import Descendants
from ssi.node.migration.move.inplace import InPlaceRestores
from ssi.node.migration.move.reception import Reception
from ssi.node.migration.move.spec import RemoteFile, Spec
from ssi.node.objects.relay.saved import path_of
from ssi.node.process.files import flocks
from ssi.node.process.files.descriptors import open_on_root
from ssi.node.process.lifecycle.body import Body, on_drop
from ssi.node.process.lifecycle.ghost import GhostKind
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.local.remedies import Remedy
from ssi.node.process.table.bodies import FD_MASK
from ssi.node.process.table.recovery import Recovered
from ssi.node.process.wiring import ProcessTable
from ssi.node.userland.launcher import LEADS, Launcher, Program

logger = logging.getLogger(__name__)

CHILD_S = 3.0
IN_PLACE_QUESTIONS = Question.HOME, Question.BACK, Question.KEPT


class Arrivals:
    """Handles all migrations to this node.

    A process must never run on two nodes. The restored copy therefore stays frozen until
    protocol.py decides that it continues. Otherwise it is killed, with its pager and lock helpers.

    An arrival is saved before the source learns that the copy is ready, and the record stays until
    CRIU has the decision. The next ssid can thus await the decision on each saved arrival, and
    abort all others. An arrival that replaces ghosts is also saved before they are given
    up, so that the next ssid can bring them back. No arrival begins before
    the recovery is complete.
    """

    def __init__(self, table: ProcessTable, dependencies: Dependencies) -> None:
        self._rpc = table.rpc
        self._locator = table.locator
        self._kernel = table.locator.kernel
        self._bodies = table.bodies
        self._ghosts = table.ghosts
        self._relatives = table.relatives
        self._criu = dependencies.criu
        self._connections = dependencies.connections
        self._locks = dependencies.locks
        self._device = dependencies.device
        self._relays = dependencies.relays
        self._barrier = dependencies.barrier
        self._pagers = dependencies.pagers
        self._shared_objects = dependencies.shared_objects
        self._shields = dependencies.shields
        self._replacements = table.replacements
        self._descendants = Descendants(table, dependencies.criu)
        self._in_place = InPlaceRestores(table, dependencies)
        self._reception = Reception(table.rpc, table.recovery, self._settle, self._end)
        self._tasks = Tasks()
        self._unrecorded: list[Path] = []
        """The directories of the previous ssid's arrivals that were not ready."""
        self._load()
        table.recovery.on_restart.append(lambda: self._reclaim_descriptors(table.launcher))
        table.recovery.serve(
            messages.Arrive.answered_by(self._answer_arrive),
            messages.CheckArrival.answered_by(self._check_arrival),
            after=Recovered.ALL,
        )

    @property
    def moves(self) -> set[str]:
        """The IDs of the migrations in progress."""
        return set(self._reception.all)

    def _load(self) -> None:
        for directory in sorted(self._criu.arrivals.glob("*")):
            arrival = Arrival.find(self._criu, directory)
            if arrival is None:
                self._unrecorded.append(directory)
                continue
            for member in arrival.members:
                body = self._bodies.get(member.spec.ghost)
                member.body = body if body and body.now.is_new else None
            self._locator.begin_arrival(arrival.move, arrival.pids, is_resumed=True)
            if arrival.restorer and not arrival.restorer.ended.is_set():
                self._shields.add(arrival.move, arrival.criu_pid)
            self._in_place.resume(arrival)
            self._add(arrival)

    def _reclaim_descriptors(self, launcher: Launcher) -> None:
        for arrival in self._reception.all.values():
            for ghost in arrival.ghosts:
                ghost.reclaim(launcher)

    async def end_unrecorded(self) -> None:
        """Abort the previous ssid's arrivals that were not ready. The others wait meanwhile."""
        held = [body for arrival in self._reception.all.values() for body in arrival.bodies]
        for body in self._bodies.arriving:
            if body not in held:
                # The body must be gone before the process can arrive again.
                await self._end_body(body)
        for directory in self._unrecorded:
            await self._end_helpers(directory.name)
            await self._descendants.remove(directory)
            if (directory / GIVEN_UP).exists():
                await self._report_given_up(directory)
            self._criu.remove_directory(directory)

    async def _report_given_up(self, directory: Path) -> None:
        self._reception.lost.append(directory.name)
        # The previous ssid may have died before it filled the file.
        if words := (directory / GIVEN_UP).read_text().split():
            pid, source = map(int, words)
            if not self._ghosts.find(pid):  # a recorded intermediate ghost reports its own exit
                await self._relatives.report_lost(pid, source)

    def _add(self, arrival: Arrival) -> None:
        self._reception.add(arrival)
        self._barrier.moves[arrival.move] = functools.partial(self._on_question, arrival)

    async def _check_arrival(self, request: messages.CheckArrival, call: Call) -> None:
        self._rpc.check_stays()
        self._criu.check_threads(request.processes)  # the next steps need threads, too
        await self._criu.learn_kernel()
        self._criu.check_instructions(request.instructions, call.node, self._rpc.node)
        self._criu.check_capacity(
            request.demand.pages,
            self._pagers.count_missing() + request.planned,
            lazy=request.mode == TransferMode.LATER,
            keeps_images=bool(request.demand.parents),
            hint=Remedy.OTHER_NODE,
        )

    async def _answer_arrive(self, request: messages.Arrive, call: Call) -> None:
        move = request.move
        if not move.isalnum():
            raise SsiError(f"invalid migration ID {move!r:.60}")
        count = 1 + len(request.descendants)
        needs = messages.CheckArrival(request.mode, request.demand, request.instructions, count)
        await self._check_arrival(needs, call)
        lazy = request.mode == TransferMode.LATER
        directory = self._criu.make_directory(move)
        self._locator.expect(move, [request.pid, *request.descendants], dict(request.ghost_pids))
        with (
            on_failure(lambda: self._criu.remove_directory(directory)),
            on_failure(lambda: self._locator.end_transit(move)),
            on_failure(lambda: self._shared_objects.open_gates(move)),
        ):
            # Do this before the dump, so that the ghosts have time to forward their signals.
            self._shared_objects.hold_signals(move, request.descendants)
            members = await self._receive(request, call, directory)
            self._rpc.check_stays()
        arrival = Arrival(self._criu, directory, call.node, members, request.scope, lazy=lazy)
        self._add(arrival)
        await arrival.wait_settled()
        if arrival.failure:
            raise arrival.failure

    async def _settle(self, arrival: Arrival) -> None:
        """Restore the process, keep it frozen, and record the arrival; raises CannotMove."""
        pid, spec = arrival.pid, arrival.spec
        self._kernel.hit("arrival-begun")
        self._criu.continue_clocks(arrival.directory, spec.clocks)
        await self._locks.check(arrival.locks)
        self._criu.check_room(arrival.pids, arrival.directory)
        self._connections.expect(arrival.move, spec.sockets, arrival.source)
        if spec.unit:  # the CRIU that a ghost becomes must not count for the unit
            await asyncio.to_thread(cgroups.leave, spec.unit, pid)
        await self._reap_collected(arrival)
        await self._wait_children(pid)
        # CRIU looks at the process in /proc.
        self._locator.begin_arrival(arrival.move, arrival.pids)
        for member in arrival.pids:
            await self._locator.notify_move(member)
        async with contextlib.AsyncExitStack() as stack:
            self._shared_objects.hold_clients(arrival.move, arrival.directory, is_source=False)
            if arrival.scope.has_descendants:
                self._shared_objects.hold_signals(arrival.move, arrival.pids)
                await self._descendants.make_room(arrival)
            arrival.copies = self._shared_objects.make_copies(arrival.directory)
            stack.push_async_callback(arrival.copies.close)
            # A parent proxy would reap a child that exits after the child proxies are chosen.
            await stack.enter_async_context(self._in_place.holding_children(arrival))
            for member in arrival.pids:
                stack.enter_context(self._criu.lifting_signal_limit(member, arrival.directory))
            await self._restore_with_children(arrival)
        if arrival.stage >= ArrivalStage.REFUSED:  # CRIU may be undoing the restore already
            raise criu.CannotMove(CANCELLED)
        self._kernel.hit("arrival-restored", arrival.criu_pid)
        self._restore_unsaved(arrival)
        self._descendants.on_restored(arrival)
        self._relatives.restore_stops(pid, spec.children)
        arrival.save(self._kernel, is_ready=True)
        self._kernel.hit("arrival-ready", arrival.criu_pid)

    def _restore_unsaved(self, arrival: Arrival) -> None:
        """Give the frozen processes what CRIU does not restore; raises CannotMove."""
        try:
            self._criu.restore_unsaved(arrival.pid, arrival.directory)
        except OSError as error:
            raise criu.CannotMove(f"the process cannot be restored: {error}") from error
        is_adopted = self._locator.parent_proxies.is_helper(self._kernel.parent_of(arrival.pid))
        self._kernel.show_parent(arrival.pid, arrival.spec.shown_parent if is_adopted else 0)

    async def _reap_collected(self, arrival: Arrival) -> None:
        """Raise CannotMove if the process would find a child here that it has already reaped."""
        children = [*arrival.pids, *(child.pid for child in arrival.spec.children)]
        if left := await self._relatives.reap_collected(arrival.pid, children):
            reason = f"its child {min(left)} has not been reaped on node{self._locator.node}"
            raise criu.CannotMove(f"{reason}; try again", number=errno.EAGAIN)

    async def _wait_children(self, pid: int) -> None:
        """Wait until no child is leaving, or raise CannotMove after CHILD_S.

        The parent would mistake the death of the child's local copy for the child's exit. The wait
        is limited because the child may be waiting for this migration.
        """

        def list_leaving() -> list[int]:
            children = self._kernel.list_children(pid)
            return [one for one in children if Transit.FROZEN in self._locator.transit_of(one)]

        async def wait_rest() -> None:
            while True:
                if leaving := list_leaving():
                    await self._locator.locate(leaving[0], Transit.FROZEN)
                elif starting := self._in_place.list_starting(pid):
                    await self._locator.locate(starting[0], Transit.STARTING)
                else:
                    return

        await wait_at_most(CHILD_S, wait_rest())
        if list_leaving():
            raise criu.CannotMove(
                "its child is already being migrated", hint=Remedy.WAIT, number=errno.EALREADY
            )

    async def _restore_with_children(self, arrival: Arrival) -> None:
        """Restore the process, in the place of its ghost or proxy if any; raises CannotMove."""
        pid, spec = arrival.pid, arrival.spec
        try:
            away = await self._relatives.expect(
                pid, spec.children, arrival.source, arrival.directory
            )
        except OSError as error:
            raise criu.CannotMove(error.strerror or "its children cannot follow") from error
        highest = max(self._criu.find_highest(arrival.directory), *(child.pid for child in away), 0)
        # Threads and children of the process may have PIDs of any node.
        with self._kernel.any_pid(self._locator.node, highest):
            if ghost := self._ghosts.find(pid):
                await self._in_place.restore(arrival, ghost)
            elif spec.home == self._locator.node:
                raise criu.CannotMove("its ghost process has been killed")
            elif not await self._locator.parent_proxies.make_room(pid):
                await self._in_place.restore_for_parent_proxy(arrival)
            else:
                await self._restore(arrival)

    async def _receive(
        self, request: messages.Arrive, call: Call, directory: Path
    ) -> list[Newcomer]:
        """Receive images and pages into a directory; return the processes."""
        specs: list[Spec] = []
        ghost = self._ghosts.find(request.pid)
        takes_place = ghost is not None and ghost.now.kind == GhostKind.CHILD_PROXY
        try:
            with self._criu.listen(self._locator.node, call.node) as place:
                await call.send(messages.Expected(place.describe(), takes_place))
                connection = await place.accept()
            with connection:
                await self._criu.receive_images(connection, directory, request)
                while not specs or not specs[-1].is_last:
                    if (spec := await call.receive(Spec)) is None:
                        raise ProtocolError("a migration without a description")
                    specs.append(spec)
                if request.mode == TransferMode.LATER:
                    self._pagers.start(directory, request.pid, call.node, connection)
        except OSError as error:
            reason = f"the transfer to node{self._locator.node} failed: {error}"
            raise criu.CannotMove(reason) from error
        return [Newcomer(spec) for spec in specs]

    # -- to a node without a ghost or proxy of the process ---------------------------------------

    async def _restore(self, arrival: Arrival) -> None:
        """Restore the process and keep it frozen; raises CannotMove."""
        arrival.first.body = body = self._bodies.expect(arrival.first.make_body(self._bodies))
        try:
            program = await self._find_place(arrival, body)
            with criu.opened(arrival.directory) as (fds, numbers):
                await self._bodies.run_program(body, program, dict(zip(numbers, fds, strict=True)))
            if body.now.pid != arrival.pid:
                raise criu.CannotMove(
                    f"PID {arrival.pid} is in use on the target node", hint=Remedy.OTHER_NODE
                )
            await arrival.wait_ready(self._bodies.wait_end(body), self._locks)
        except (OSError, SsiError) as error:
            raise criu.CannotMove.after("the process cannot be restored", error) from error

    async def _find_place(self, arrival: Arrival, body: Cell[Body]) -> Program:
        """Find or start the parent proxy; return the program that becomes the process."""
        spec = arrival.spec
        leads = spec.session == spec.pid
        group = LEADS if spec.group == spec.pid else spec.group
        parents = [spec.parent, *spec.ancestors]
        above = await self._bodies.place(body, parents, spec.session, group, leads=leads)
        if leads or above.now.is_for_visitors:
            self._criu.take_place(arrival.directory, spec.pid, spec.pid)
            return dataclasses.replace(arrival.program, session=True, group=LEADS)
        if group != LEADS and self._kernel.session_of(above.now.pid) != spec.session:
            # A parent proxy keeps the session that it was created for, and the group is not in it.
            group = self._kernel.group_of(above.now.pid)
        self._criu.take_place(
            arrival.directory,
            spec.pid if group == LEADS else group,
            self._kernel.session_of(above.now.pid),
        )
        return dataclasses.replace(arrival.program, session=False, group=group)

    # -- the end of an arrival ------------------------------------------------------------------

    async def _end(self, arrival: Arrival) -> None:
        """Let the process run, or kill the process."""
        continues = arrival.continues
        if continues:
            processes = self._criu.look_at(arrival.pid, arrival.scope)
            await self._shared_objects.claim(processes, arrival.directory)
            await self._relays.give_back(arrival.move)
            await self._relatives.await_zombies(arrival.pid, arrival.spec.children)
            # The caller of `migrate` need not wait for the rest, and CRIU occupies the CPU as soon
            # as it has the decision.
            self._tasks.spawn(self._send_runs(arrival))
            await asyncio.sleep(0)
        else:
            await self._in_place.undo(arrival)
        self._locator.end_transit(arrival.move)
        self._in_place.release(arrival)
        if continues:
            self._descendants.release(arrival)
            for body in arrival.bodies:
                self._bodies.begin(body)
            await self._connections.begin(arrival.move)
        arrival.reach(ArrivalStage.CONTINUES if continues else ArrivalStage.ENDS)
        await self._relays.begin(arrival.move, continues=continues)
        self._kernel.hit("arrival-ended", arrival.criu_pid)
        await self._clear_away(arrival)

    async def _clear_away(self, arrival: Arrival) -> None:
        continues = arrival.continues
        # The record must stay for the next ssid until CRIU has the decision.
        if arrival.restorer:
            if not continues:
                arrival.restorer.kill()
            await arrival.restorer.wait_end()
        self._shields.remove(arrival.move)
        if continues:
            for pid in arrival.pids:
                self._locator.notify_arrival(pid, arrival.source)
        else:
            for body in arrival.bodies:
                await self._end_body(body)
            await self._end_helpers(arrival.move)
            await self._descendants.remove(arrival.directory)
            await self._descendants.give_back(arrival)
            await self._connections.refuse(arrival.move)
            if any(one.spec.home == self._locator.node for one in arrival.descendants):
                await self._replacements.hold_all(arrival.source, arrival.pids[1:])
        self._relatives.settle(arrival.pid, continues=continues)
        if arrival.given_up and not continues:
            await self._relatives.report_lost(arrival.pid, arrival.source)
        self._shared_objects.open_gates(arrival.move)
        self._barrier.moves.pop(arrival.move, None)
        self._criu.remove_directory(arrival.directory)

    async def _send_runs(self, arrival: Arrival) -> None:
        with contextlib.suppress(SsiError):
            await self._rpc.ask(arrival.source, messages.Runs(arrival.move))

    async def _end_helpers(self, move: str) -> None:
        """Kill the pager and the lock helpers of a process that has died without running here."""
        self._pagers.kill(move)
        await asyncio.to_thread(self._criu.end_takers, move)

    async def _end_body(self, body: Cell[Body]) -> None:
        """Kill and drop a body that will not run here."""
        if body.now.pid not in self._locator.parent_proxies:
            self._bodies.watch_below(body.now.pid)  # the body may have replaced their parent proxy
        if body.now.pid and body.now.status is None:
            self._kernel.kill(body.now.pid)
            await self._bodies.wait_end(body)
        self._bodies.apply(body, on_drop)

    async def _on_question(
        self, arrival: Arrival, question: Question, number: int, asker: int
    ) -> PluginAnswer:
        if question == Question.READY:
            return PluginAnswer(await self._await_decision(arrival))
        if question in IN_PLACE_QUESTIONS and asker == arrival.pid:
            return await self._in_place.on_question(arrival, question, number)
        if arrival.stage >= ArrivalStage.REFUSED:
            return PluginAnswer(Verdict.REFUSED)
        if arrival.copies and arrival.copies.knows(question, number):
            return await arrival.copies.answer(question, number, asker)
        return await self._answer_plugin(arrival, question, number, asker)

    async def _await_decision(self, arrival: Arrival) -> Verdict:
        """Return what CRIU is to do with the restored process."""
        arrival.reach(ArrivalStage.READY)
        has_ghost = arrival.predecessor and arrival.predecessor.ghost
        await arrival.wait(ArrivalStage.REFUSED if has_ghost else ArrivalStage.CONTINUES)
        if arrival.stage == ArrivalStage.REFUSED:
            return Verdict.TURN_BACK
        continues = arrival.stage == ArrivalStage.CONTINUES and await arrival.has_locks()
        return Verdict.CONTINUE if continues else Verdict.KILL

    async def _answer_plugin(
        self, arrival: Arrival, question: Question, number: int, asker: int
    ) -> PluginAnswer:
        if question == Question.CRIU and not arrival.restorer:
            self._watch_restorer(arrival, asker)
            # Before CRIU sets limits and timers of CPU time, which count from the usage.
            self._kernel.raise_usage(arrival.pid, *arrival.spec.usage)
            self._kernel.hit("arrival-restoring", asker)
            return await self._enter_cgroup(arrival)
        if question == Question.FILE:
            self._kernel.hit("arrival-opening", arrival.criu_pid)
            return await self._give_file(arrival, number, asker)
        if question == Question.FORKED:
            self._descendants.on_fork(arrival, asker)
        elif question == Question.LOCK:
            arrival.takers.append(self._criu.watch(number))
        else:
            return PluginAnswer(Verdict.REFUSED)
        return PluginAnswer(Verdict.CONTINUE)

    async def _enter_cgroup(self, arrival: Arrival) -> PluginAnswer:
        """Enter the unit's cgroup before the process has memory or descendants, so both count."""
        try:
            if cgroup := self._bodies.make_cgroup(arrival.spec.unit):
                await asyncio.to_thread(cgroups.enter, cgroup, arrival.pid)
        except OSError as error:
            logger.warning(
                "migration %s: %s has no cgroup: %s", arrival.move, arrival.spec.unit, error
            )
            return PluginAnswer(Verdict.REFUSED)
        return PluginAnswer(Verdict.CONTINUE)

    async def _give_file(self, arrival: Arrival, entry: int, asker: int) -> PluginAnswer:
        file = next((one for one in arrival.files if one.entry == entry), None)
        if file is None:
            return PluginAnswer(Verdict.REFUSED)
        try:
            if file.opened and arrival.find_kept(file) is None:
                fd = await self._open_again(arrival, file, asker)
            else:
                fd = await self._open(arrival, file)
        except OSError as error:
            # A repeated request would fail as well.
            logger.warning("migration %s: file %d: %s", arrival.move, entry, error)
            return PluginAnswer(Verdict.REFUSED)
        return PluginAnswer(Verdict.CONTINUE, fd)

    def _watch_restorer(self, arrival: Arrival, pid: int) -> None:
        arrival.restorer = restorer = self._criu.watch(pid)
        self._shields.add(arrival.move, pid)
        if arrival.scope.has_descendants:  # CRIU's own signals must pass even if ssid dies
            self._shared_objects.hold_signals(arrival.move, [pid])

        async def watch() -> None:
            await restorer.ended.wait()
            arrival.reach(ArrivalStage.FAILED)

        self._tasks.spawn(watch())

    async def _open_again(self, arrival: Arrival, file: RemoteFile, asker: int) -> int:
        """Open a file of the root file system that other nodes have open."""
        assert file.opened
        fd = await asyncio.to_thread(open_on_root, file.opened, asker)
        if file.ghost and file.node:
            with (
                on_failure(lambda: os.close(fd)),
                closing_fd(await self._open(arrival, file)) as by,
            ):
                flocks.lock_by(fd, by)
        return fd

    async def _open(self, arrival: Arrival, file: RemoteFile) -> int:
        """Return a descriptor for an open file of the process."""
        flags = file.flags & (os.O_ACCMODE | os.O_NONBLOCK)
        saved = path_of(arrival.directory, file.entry)
        if (own := arrival.find_kept(file)) is not None:
            return await self._relays.bring_home(own, saved, flags) if file.relay else os.dup(own)
        if file.process:
            return await self._device.open(file.process, flags)
        owners = {member.spec.ghost: member.body for member in arrival.members}
        owner, is_own = owners.get(file.ghost), file.ghost in owners
        if not file.node or (owner is None and is_own):
            handle = FD_MASK  # calls on this handle fail with EIO
            opened = await self._device.open(handle, flags, file.pipe)
        else:
            if owner is None:
                owner = self._bodies.link(file.ghost, file.node)
            handle = self._bodies.handle_of(owner, file.fd)
            opened = await self._device.open(handle, flags, file.pipe)
            self._bodies.count(handle)
        if not file.relay:
            return opened
        try:
            return await self._relays.add(handle, opened, saved, flags)
        finally:
            await close_by_thread(opened)

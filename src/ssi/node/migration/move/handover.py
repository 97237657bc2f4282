# SPDX-License-Identifier: GPL-2.0-or-later
"""The source's steps of the commit protocol, which follow the dump. protocol.py has their order."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
from collections.abc import Awaitable, Callable, Sequence

from ssi.common.errors import NodeLost, SsiError
from ssi.node.cluster.ics.ics import Stream
from ssi.node.migration.criu.barrier import PluginAnswer, Verdict, make_ghost
from ssi.node.migration.criu.criu import CannotMove, Changed, TransferMode
from ssi.node.migration.criu.watched import CriuKilled, Fate, wait_first
from ssi.node.migration.move import dumps, messages
from ssi.node.migration.move.departure import Departure, DepartureStage, Leaver
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.descriptors import refuse_descriptors
from ssi.node.migration.move.inspection import check_parent
from ssi.node.migration.move.protocol import Step, step
from ssi.node.migration.move.spec import Spec
from ssi.node.objects.notices import NoticesMissed
from ssi.node.process.lifecycle.body import BodyPhase, on_home, on_leave
from ssi.node.process.lifecycle.ghost import Contact, Ghost, GhostKind, on_forget
from ssi.node.process.lifecycle.messages import BodyMoves, FindBody
from ssi.node.process.lifecycle.users import Users
from ssi.node.process.relatives.children import Relatives

logger = logging.getLogger(__name__)

KILLED = "the process or its target node was killed"

Action = Callable[[Departure], Awaitable[None]]


class Handover:
    """Offers the frozen processes to the target, and commits or undoes their migration.

    Each step is done for all members before the next begins. Once one member's ghost has been
    redirected to the target, no member runs here again: all continue there, or all are killed.
    """

    def __init__(self, relatives: Relatives, dependencies: Dependencies) -> None:
        self._connections = dependencies.connections
        self._criu = dependencies.criu
        self._kernel = relatives.locator.kernel
        self._rpc = relatives.rpc
        self._locator = relatives.locator
        self._ghosts = relatives.locator.ghosts
        self._bodies = relatives.locator.bodies
        self._relatives = relatives
        self._files = dependencies.files
        self._shared_objects = dependencies.shared_objects

    async def hand_over(
        self,
        departure: Departure,
        specs: Sequence[Spec],
        stream: Stream[None],
        connection: socket.socket,
    ) -> None:
        """Have the target restore and run the frozen process; raises SsiError."""
        departure.save(self._kernel)
        await self.run(departure, lambda _: self._offer(departure, specs, stream, connection))

    async def run(self, departure: Departure, offer: Action | None = None) -> None:
        """Carry out the remaining steps; raises the first error if the process stays."""
        actions: dict[Step, Action] = {
            Step.OFFER: offer or self._ask,
            Step.ASK: self._ask,
            Step.HOLD: self._hold,
            Step.REDIRECT: self._redirect,
            Step.RELEASE: self._release,
            Step.COMMIT: self._commit,
            Step.UNDO: self._undo,
            Step.REFUSE: self._refuse,
            Step.CHECK: self._check,
            Step.KILL: self._kill,
        }
        failure = None
        while not (before := departure.course).is_over:
            try:
                await actions[before.step](departure)
            except SsiError as error:
                failure, departure.course = failure or error, step(before, has_succeeded=False)
            else:
                departure.course = step(before, has_succeeded=True)
            if departure.course.resumed != before.resumed:
                departure.save(self._kernel)
        if failure or not departure.continues:
            raise failure or CannotMove("the migration failed before ssid restarted")

    # -- until the process is ready --------------------------------------------------------------

    async def _offer(
        self,
        departure: Departure,
        specs: Sequence[Spec],
        stream: Stream[None],
        connection: socket.socket,
    ) -> None:
        watches = {pid: self._criu.list_watches(pid, departure.directory) for pid in departure.pids}
        # A process that outlives this node must not find its own writes undone.
        syncing = asyncio.ensure_future(self._criu.sync_root())
        syncing.add_done_callback(lambda task: task.cancelled() or task.exception())
        try:
            await self._criu.send_images(connection, departure.directory)
        except OSError as error:
            raise CannotMove(f"node{departure.target} is unreachable: {error}") from error
        if departure.dump.mode == TransferMode.LATER:
            # From now on only the page server and the pager use the connection.
            connection.close()
        try:
            await syncing
        except OSError as error:
            raise CannotMove(f"the root file system cannot be synced: {error.strerror}") from error
        if any(map(self._criu.has_events, watches, watches.values())):
            raise Changed(
                "a file that the process watches with inotify changed during the migration",
                number=errno.EAGAIN,
            )
        self._shared_objects.hold_clients(departure.move, departure.directory, is_source=True)
        await self._check_newcomers(departure)
        self._kernel.hit("departure-sent", departure.dump.criu.pid)
        if departure.goes_home or departure.takes_place:
            await departure.dump.hold()
        else:
            departure.dump.criu.check()
        for body in departure.returning:
            # The target gives up these ghosts, and creates replacements if the migration fails.
            self._bodies.apply(body, on_home, departure.target)
        for spec in specs:
            await stream.send(spec)
        await self._await_ready(departure, stream)
        if any(map(self._criu.has_events, watches, watches.values())):
            # The events may be older than the target's watches, and it is too late to refuse.
            await self._rpc.tell(departure.target, NoticesMissed())
        self._kernel.hit("departure-ready", departure.dump.criu.pid)

    async def _check_newcomers(self, departure: Departure) -> None:
        """Raise Changed if an outsider has reached an object that migrates with the tree."""
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # a member is killed
            if await self._shared_objects.has_newcomer(departure.dump.look(), departure.directory):
                reason = "another process has just connected to its Unix socket or opened its FIFO"
                raise Changed(reason, number=errno.EAGAIN)

    async def _ask(self, departure: Departure) -> None:
        if not (await self._ask_target(departure)).ready:
            raise CannotMove("the process was not ready on the target node")
        has_ended = departure.dump.criu.ended.is_set()
        if any(not one.body and (not one.plan.kind or has_ended) for one in departure.members):
            raise CriuKilled  # CRIU released the process while no ssid ran

    async def _await_ready(self, departure: Departure, stream: Stream[None]) -> None:
        """Wait until the process is restored and frozen on the target; raises SsiError."""
        ready = asyncio.ensure_future(self._receive_ready(departure, stream))
        waits: list[Awaitable[object]] = [asyncio.shield(ready)]
        if departure.dump.stage < dumps.DumpStage.HELD:
            waits.append(departure.dump.criu.ended.wait())
        # The target limits this wait.
        await wait_first(waits)
        if not ready.done():
            ready.cancel()
            raise CriuKilled
        await ready

    async def _receive_ready(self, departure: Departure, stream: Stream[None]) -> None:
        try:
            await stream.answer()
        except NodeLost:
            # If only the target's ssid or the connection died, the process may still become ready.
            if not (await self._ask_target(departure)).ready:
                raise

    async def _ask_target(self, departure: Departure) -> messages.Readiness:
        """Return the result of the restore on the target."""
        request = messages.AwaitReady(departure.move)
        return await self._rpc.ask_or(departure.target, request, messages.Readiness())

    # -- the process stays -----------------------------------------------------------------------

    async def _undo(self, departure: Departure) -> None:
        for member in departure.members:
            if ghost := self._ghosts.get(member.local_ghost):
                self._ghosts.apply(ghost, on_forget)
        for member in departure.members:
            await self._notify_relatives(departure, member, self._locator.node)

    async def _refuse(self, departure: Departure) -> None:
        await self._rpc.tell(departure.target, messages.EndArrival(departure.move, continues=False))

    async def _check(self, departure: Departure) -> None:
        """Raise CannotMove if the failed migration has cost a member its ghost or child proxy."""
        # A ghost may have been redirected if its answer was lost, or if a later ghost refused.
        may_be_named = self._rpc.has_repeated or departure.descendants
        is_in_doubt, is_lost = departure.course.is_redirected and may_be_named, False
        for body in departure.bodies:
            if body in departure.returning:
                continue  # its parent is a member, and has seen nothing
            home, request = body.now.home, FindBody(body.now.id)
            if home == departure.target or (is_in_doubt and self._rpc.is_up(home)):
                with contextlib.suppress(NodeLost):  # then the ghost's fate is unknown
                    is_lost |= await self._rpc.ask(home, request) != self._locator.node
        if (departure.takes_place or departure.returning) and not is_lost:
            # The answer also waits until the descendants have ghosts again.
            is_lost = (await self._ask_target(departure)).given_up and departure.takes_place
        if is_lost:
            raise CannotMove(
                "the migration failed, and the parent has already seen the process exit"
            )

    async def _kill(self, departure: Departure) -> None:
        if departure.first.body and departure.goes_home:
            self._bodies.apply(departure.first.body, on_leave)
        departure.dump.decide(PluginAnswer(Verdict.KILL))

    # -- the process leaves ----------------------------------------------------------------------

    async def _hold(self, departure: Departure) -> None:
        if departure.is_reversible:
            return
        await departure.dump.hold()
        await self._bodies.report_groups(departure.first.pid)
        # A redirected ghost accepts no more reports from this node.
        first, bodies = departure.first, departure.bodies
        redirected = [body for body in bodies if body.now.home != departure.target]
        await self._bodies.wait_for(
            lambda: all(not body.now.reported or body.now.is_gone for body in redirected)
        )
        if not departure.goes_home and not departure.takes_place:
            await self._check_newcomers(departure)  # else a refusal would now kill the tree
        if departure.descendants and any(body.now.doomed for body in bodies):
            raise CannotMove(KILLED)  # a ghost's refusal would kill the other members
        check_parent(self._relatives, first, departure.target)
        if first.body and first.plan.kind != GhostKind.CHILD_PROXY:
            await self._relatives.pass_home(first.pid, first.body.now.home)

    async def _redirect(self, departure: Departure) -> None:
        target, is_named = departure.target, False
        for member in departure.members:
            if member.body and (home := member.body.now.home) != target:
                with contextlib.suppress(NodeLost):
                    is_named = await self._notify_ghost(
                        departure, member, home, member.ghost, target
                    )
                    if not is_named:
                        raise CannotMove(KILLED)
        # Once a ghost has been redirected to the target, there is no way back.
        if not is_named and not self._rpc.is_alive(target):
            raise NodeLost(f"node{target} was lost")
        for member in departure.members:
            if member.plan.kind and not self._ghosts.get(member.local_ghost):
                self._ghosts.add(self._make_local_ghost(departure, member))
        for member in departure.members:
            await self._notify_relatives(departure, member, target)

    def _make_local_ghost(self, departure: Departure, member: Leaver) -> Ghost:
        """Return the record of the ghost that a member becomes here."""
        body, plan = member.body, member.plan
        along = {one.now.pid for one in departure.bodies}
        return Ghost(
            member.local_ghost,
            member.pid,
            departure.target,
            member.start_time,
            kind=GhostKind(plan.kind),
            adopted=True,
            parent=self._kernel.parent_of(member.pid),
            # A child proxy gets its reports from the process's home node, if that is another node.
            below=body.now.home if body and plan.kind == GhostKind.CHILD_PROXY else 0,
            dropped=frozenset(child.pid for child in member.children if child.pid in along),
            users=Users(ended=not plan.kept and plan.kind != GhostKind.GHOST),
            contact=Contact.EXPECTED,
        )

    def _make_verdict(self, departure: Departure, member: Leaver) -> PluginAnswer:
        if not member.plan.kind:
            return PluginAnswer(Verdict.KILL)
        pending = self._criu.list_pending(departure.directory, member.pid)
        return make_ghost(departure.target, member.plan.kept, pending)

    async def _release(self, departure: Departure) -> None:
        self._kernel.hit("departure-committed", departure.dump.criu.pid)
        for body in departure.bodies:
            self._bodies.apply(body, on_leave)
        await self._shared_objects.release(
            departure.dump.look(), departure.directory, departure.target
        )
        others = {one.pid: self._make_verdict(departure, one) for one in departure.descendants}
        departure.dump.decide(self._make_verdict(departure, departure.first), others)
        if failure := await self._await_done(departure):
            raise CannotMove(
                f"the process could not be released from its node: {os.strerror(failure)}"
            )

    async def _commit(self, departure: Departure) -> None:
        killed = [one.body for one in departure.members if one.body and not one.plan.kind]
        await self._bodies.wait_for(
            lambda: all(one.now.phase is not BodyPhase.LEFT for one in killed)
        )
        for member in departure.members:
            refuse_descriptors(member.pid, member.plan.halves)
            self._relatives.leave(member.pid)
            self._relatives.follow(member.pid, member.children)
        self._kernel.hit("departure-done", departure.dump.criu.pid)
        # The connections must follow before the process can move again or come back.
        await self._connections.follow(departure.move, departure.target)
        departure.reach(DepartureStage.CONTINUES)
        await self._rpc.tell(departure.target, messages.EndArrival(departure.move, continues=True))
        await self._connections.open_ports(departure.move, departure.target)

    async def _await_done(self, departure: Departure) -> int:
        """Return 0 when at most a ghost is left of each member here, or an errno."""
        dump = departure.dump
        await wait_first([dump.wait(dumps.DumpStage.DONE), dump.criu.ended.wait()])
        if dump.stage >= dumps.DumpStage.DONE and (departure.is_reversible or not dump.failure):
            return dump.failure
        fate = dump.fate
        logger.warning("migration %s: CRIU has failed, the process %s", departure.move, fate.value)
        if departure.is_reversible:
            return {Fate.GONE: errno.ESRCH, Fate.GHOST: 0, Fate.RUNS: errno.ECANCELED}[fate]
        # The ghosts have been told: the processes continue on the target in any case.
        for member in departure.members:
            if self._criu.find_fate(member.pid, member.start_time) is Fate.RUNS:
                self._kernel.kill(member.pid)
        return 0

    # -- notifications to other nodes ------------------------------------------------------------

    async def _notify_relatives(self, departure: Departure, member: Leaver, node: int) -> None:
        """Tell the intermediate ghosts and the children's nodes the process's next node."""
        for other, key in member.plan.owners:
            with contextlib.suppress(NodeLost):
                await self._notify_ghost(departure, member, other, key, node)
        await self._relatives.report_moved(member.pid, member.children, node)

    async def _notify_ghost(
        self, departure: Departure, member: Leaver, node: int, key: str, target: int
    ) -> bool:
        """Tell a ghost which node will use its descriptors; return whether the ghost exists."""
        owner = self._bodies.get(key)
        left = await self._files.list_left(departure.pids, owner) if owner else []
        asking = asyncio.ensure_future(self._rpc.ask(node, BodyMoves(key, target, left)))
        if owner and owner is member.body:
            # The request must not reach the home node's next boot, which waits for this migration.
            has_died = self._bodies.wait_for(lambda: owner.now.home != node)
            await wait_first([asyncio.wait([asking]), has_died])
            if asking.cancel():
                raise NodeLost(f"node{node} was lost")
        return await asking

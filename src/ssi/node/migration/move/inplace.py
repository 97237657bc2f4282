# SPDX-License-Identifier: GPL-2.0-or-later
"""Restores an arriving process in the place of the local ghost or proxy that has its PID.

That existing process becomes the restored process, or keeps its role if the restore fails. A ghost
also returns if the restored process is refused, or if ssid restarts.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import os
import signal
from collections.abc import AsyncIterator

from ssi.common.errors import SsiError
from ssi.node.base.waiting import wait_at_most, wait_until
from ssi.node.cluster.rpc import FOREVER_S
from ssi.node.migration.criu import criu
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict, make_criu, make_ghost
from ssi.node.migration.criu.watched import Fate, Watched, wait_first
from ssi.node.migration.move.arrival import Arrival, ArrivalStage
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.predecessor import Predecessor
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle.body import BodyPhase, on_drop
from ssi.node.process.lifecycle.ghost import Ghost, GhostKind
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.local.remedies import Remedy
from ssi.node.process.table.recovery import Recovered
from ssi.node.process.wiring import ProcessTable
from ssi.node.userland.launcher import STAYS

CHILD_SIGNAL = 1 << (signal.SIGCHLD - 1)
BACK_S = 10.0
"""For how long a task may take to notice that CRIU has exited."""


def describe_refusal(kind: GhostKind, node: int) -> str:
    """Return what a process cannot do if its ghost or proxy on `node` cannot become the process."""
    is_home = kind is GhostKind.GHOST
    return "cannot return to its home node" if is_home else f"cannot move to node{node}"


class InPlaceRestores:
    """Turns this node's ghosts and proxies into arriving processes, and back after a failure."""

    def __init__(self, table: ProcessTable, dependencies: Dependencies) -> None:
        self._locator = locator = table.locator
        self._launcher = table.launcher
        self._recovery = table.recovery
        self._bodies = locator.bodies
        self._ghosts = locator.ghosts
        self._pagers = dependencies.pagers
        self._locks = dependencies.locks
        self._criu = dependencies.criu
        self._kernel = locator.kernel

    def list_starting(self, pid: int) -> list[int]:
        """Return the PIDs of the commands that the parent proxy of `pid` is starting."""
        starting = (body for body in self._bodies if body.phase is BodyPhase.STARTING)
        return [body.pid for body in starting if body.parent == pid]

    @contextlib.asynccontextmanager
    async def holding_children(self, arrival: Arrival) -> AsyncIterator[None]:
        """Hold the process's children here, and queue a SIGCHLD for zombies; raises CannotMove."""
        if self.list_starting(arrival.pid):
            # The parent proxy would wait for ever for the exec of a held child.
            reason = f"its child is just starting on node{self._locator.node}; try again"
            raise criu.CannotMove(reason, number=errno.EALREADY)
        parent_proxies = self._locator.parent_proxies
        children = [
            pid for pid in self._kernel.list_children(arrival.pid) if pid not in parent_proxies
        ]
        if children and arrival.scope.has_descendants:
            reason = f"process {children[0]} on node{self._locator.node} would become its child"
            raise criu.CannotMove(reason, number=errno.EAGAIN)
        async with contextlib.AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(self._kernel.holding(children))
            except TimeoutError as error:
                raise criu.CannotMove("a child of the process cannot be interrupted") from error
            for child in children:
                with contextlib.suppress(ProcessLookupError):
                    if (status := self._kernel.read_zombie(child)) is not None:
                        user = self._kernel.read_caller(child).uids[0]
                        self._criu.add_child_signal(arrival.directory, child, user, status)
            yield

    # -- a ghost, an intermediate ghost or a child proxy -----------------------------------------

    async def restore(self, arrival: Arrival, ghost: Cell[Ghost]) -> None:
        """Turn a ghost into the restored process, or back on failure; raises CannotMove."""
        spec = arrival.spec
        self._check_ghost(arrival, ghost.now)
        refusal = describe_refusal(ghost.now.kind, self._locator.node)
        self._criu.take_place(
            arrival.directory,
            self._kernel.group_of(ghost.now.pid),
            self._kernel.session_of(ghost.now.pid),
        )
        was_stopped = self._kernel.is_stopped(ghost.now.pid)
        # The record of a child proxy that has not connected yet lacks the start time.
        start_time = ghost.now.start_time or self._kernel.find_start(ghost.now.pid)
        was = life.on_born(life.make_again(ghost.now), start_time)
        predecessor = Predecessor(Cell(was), was_stopped=was_stopped)
        arrival.predecessor = predecessor
        watched = self._criu.watch(ghost.now.pid)
        try:
            self._save_ghost(arrival, predecessor, ghost.now, watched)
            arrival.give_up()
            self._ghosts.recalled.add(ghost.now.id)
            self._ghosts.apply(ghost, life.on_recall, arrival.source, self._locator.node, spec.left)
            if ghost.now.kind != GhostKind.GHOST:
                arrival.first.body = self._bodies.expect_in_place(
                    arrival.first.make_body(self._bodies), ghost.now.pid
                )
            if was_stopped and not self._criu.was_stopped(arrival.pid, arrival.directory):
                self._ghosts.resume([ghost.now.pid])
            await self._ghosts.send_home(ghost, arrival.move)
            predecessor.called.set()
            self._kernel.hit("arrival-called", ghost.now.pid)
            await arrival.wait_ready(watched.ended.wait(), self._locks)
        except (OSError, SsiError) as error:
            if not predecessor.called.is_set():
                predecessor.is_settled = True
                if arrival.given_up:  # the ghost has not obeyed
                    watched.kill()
            await self.undo(arrival)
            raise criu.CannotMove.after(f"the process {refusal}", error) from error
        finally:
            predecessor.called.set()
            watched.close()

    def _save_ghost(
        self, arrival: Arrival, predecessor: Predecessor, ghost: Ghost, watched: Watched
    ) -> None:
        """Save what this or a later ssid needs to bring the ghost back; raises OSError."""
        # A ghost that only holds the PID since this node's reboot has lost its descriptors.
        if ghost.has_descriptors:
            users = ghost.users.move(arrival.source, self._locator.node, arrival.spec.left)
            predecessor.duplicate(arrival.files, users.kept, watched)
        arrival.save(self._kernel, is_ready=False)
        predecessor.entrust(self._launcher)

    def release(self, arrival: Arrival) -> None:
        """Close the duplicates of the ghost's descriptors, and accept its body's reports."""
        if (predecessor := arrival.predecessor) and predecessor.ghost:
            predecessor.withdraw(self._launcher)
            predecessor.close()
            self._ghosts.recalled.discard(predecessor.ghost.now.id)
            self._ghosts.changes.notify()

    def resume(self, arrival: Arrival) -> None:
        """Take over an arrival from the previous ssid, before its ghost can connect."""
        if not (predecessor := arrival.predecessor) or not predecessor.ghost:
            return
        predecessor.called.set()
        self._ghosts.recalled.add(predecessor.ghost.now.id)
        fate = self._criu.find_fate(arrival.pid, predecessor.ghost.now.start_time)
        if not arrival.is_ready and (fate is Fate.GHOST or not arrival.given_up):
            self._restore_records(arrival, predecessor.ghost)

    def _check_ghost(self, arrival: Arrival, ghost: Ghost) -> None:
        """Raise CannotMove unless the ghost can become the arriving process."""
        if ghost.kind == GhostKind.GHOST and ghost.id != arrival.spec.ghost:
            raise criu.CannotMove(
                f"PID {arrival.pid} is in use by another process on the target node",
                hint=Remedy.OTHER_NODE,
            )
        try:
            lost = self._criu.find_lost(ghost.pid)
            is_confined = self._kernel.read_status(ghost.pid).get("NoNewPrivs") == ["1"]
        except ProcessLookupError as error:
            raise criu.CannotMove("its ghost process has been killed") from error
        refusal = describe_refusal(ghost.kind, self._locator.node)
        if lost:
            raise criu.CannotMove(f"the process has dropped {lost}, so it {refusal}")
        if is_confined and not self._kernel.has_trusted:
            # The ghost becomes the process through a set-user-ID root program.
            raise criu.CannotMove(f"the process has no_new_privs set, so it {refusal}")

    async def undo(self, arrival: Arrival) -> None:
        """Turn the task back into the ghost that it was, if any. Kill it if that is impossible."""
        predecessor, restorer = arrival.predecessor, arrival.restorer
        if not predecessor or not predecessor.ghost or predecessor.is_settled:
            return
        predecessor.is_settled = True
        if arrival.is_ready:
            if restorer and restorer.ended.is_set():
                return  # the restored process has died with CRIU
            arrival.save(self._kernel, is_ready=False)
        arrival.reach(ArrivalStage.REFUSED)
        was = predecessor.ghost.now
        with contextlib.closing(self._criu.watch_again(was.pid, was.start_time)) as task:
            # CRIU notices at its next request, at the latest when the process is ready.
            await self._wait_return(arrival, task, *filter(None, [restorer]))
            await _await_failure(arrival, task)
            if self._criu.is_returning(task.pid):  # on a busy node, that can take long
                await self._wait_return(arrival, task)
            if arrival.stage != ArrivalStage.BACK:
                task.kill()  # the parent must see the process die
            elif ghost := self._ghosts.get(was.id):
                back = self._wait_back(ghost, stopped=predecessor.was_stopped)
                await wait_first([back, task.ended.wait()])

    async def _wait_return(self, arrival: Arrival, *processes: Watched) -> None:
        """Wait until the task asks for its ghost, one of `processes` exits, or all of them hang."""
        events = [arrival.wait(ArrivalStage.BACK), *(one.ended.wait() for one in processes)]
        await wait_first(events, lambda: self._criu.spent(*arrival.pids, arrival.criu_pid))

    async def _wait_back(self, ghost: Cell[Ghost], *, stopped: bool) -> None:
        """Wait until the process is a ghost again; stop the ghost if `stopped`."""

        def is_back() -> bool:
            now = ghost.now
            # A stopped ghost cannot connect, for example to an ssid that has restarted.
            return now.is_settled or (
                self._kernel.is_stopped(now.pid)
                and self._criu.find_fate(now.pid, now.start_time) is Fate.GHOST
            )

        await wait_until(is_back, timeout_s=FOREVER_S)
        if stopped and ghost.now.kind is not GhostKind.INTERMEDIATE:  # nothing would continue it
            await self._ghosts.stop_again(ghost)

    async def on_question(self, arrival: Arrival, question: Question, number: int) -> PluginAnswer:
        """Answer a ghost or parent proxy that is to become the process, or has failed to."""
        if not (predecessor := arrival.predecessor) or arrival.stage >= ArrivalStage.CONTINUES:
            return PluginAnswer(Verdict.REFUSED)
        await self._recovery.wait(Recovered.PROCESSES)
        if question == Question.HOME and not number:  # only `restart` may name a PID
            # A restore that failed before the fork's report would leave the fork behind.
            await predecessor.called.wait()
            if arrival.stage < ArrivalStage.REFUSED:
                return make_criu(arrival.program, arrival.directory)
        if question == Question.BACK:
            return self._give_back(arrival, predecessor, was_restored=bool(number))
        if question == Question.KEPT and number in predecessor.kept:
            return PluginAnswer(Verdict.CONTINUE, os.dup(predecessor.kept[number]))
        return PluginAnswer(Verdict.REFUSED)

    def _give_back(
        self, arrival: Arrival, predecessor: Predecessor, *, was_restored: bool
    ) -> PluginAnswer:
        """Return the answer that turns a task back into its ghost or proxy."""
        self._pagers.kill(arrival.move)
        if (ghost := predecessor.ghost) is None:
            assert predecessor.parent_proxy
            self._drop_body(arrival)
            listener = self._bodies.give_back(predecessor.parent_proxy)
            arrival.take_back()
            return PluginAnswer(Verdict.PARENT_PROXY, listener)
        self._restore_records(arrival, ghost)
        predecessor.refuse_descriptors(arrival.files)
        # The process on the source still has the signals that CRIU has queued here.
        pending = self._criu.list_pending(arrival.directory, arrival.pid) if was_restored else ()
        return make_ghost(ghost.now.node, predecessor.kept, pending)

    def _restore_records(self, arrival: Arrival, ghost: Cell[Ghost]) -> None:
        """Replace the arriving body's record with the ghost's, unless that has been done."""
        if arrival.given_up:
            self._ghosts.take_back(ghost)
        self._drop_body(arrival)
        arrival.take_back()

    def _drop_body(self, arrival: Arrival) -> None:
        if arrival.first.body:
            self._bodies.apply(arrival.first.body, on_drop)
            arrival.first.body = None

    # -- a parent proxy --------------------------------------------------------------------------

    async def restore_for_parent_proxy(self, arrival: Arrival) -> None:
        """Turn a parent proxy into the restored process, or back on failure; raises CannotMove."""
        pid, spec = arrival.pid, arrival.spec
        group, session, parent_proxies = spec.group, spec.session, self._locator.parent_proxies
        try:
            parent_proxy = await parent_proxies.prepare(pid, group, session)
        except SsiError as error:
            raise criu.CannotMove(
                f"its process group {group} cannot be created on the target node: {error}"
            ) from error
        if parent_proxy is None:
            raise criu.CannotMove(
                f"other processes of its session are on node{self._locator.node}",
                hint=Remedy.OTHER_NODE,
            )
        client = parent_proxies.client_of(pid)
        arrival.first.body = body = self._bodies.expect_for_parent_proxy(
            arrival.first.make_body(self._bodies), parent_proxy
        )
        arrival.give_up()
        arrival.predecessor = Predecessor(parent_proxy=parent_proxy)
        joins = (
            not parent_proxy.now.leads and group != pid and self._kernel.session_of(pid) == session
        )
        self._criu.take_place(
            arrival.directory,
            group if joins else self._kernel.group_of(pid),
            self._kernel.session_of(pid),
        )
        program = dataclasses.replace(
            arrival.program,
            pid=0,
            session=False,
            group=group if joins else STAYS,
            blocked=CHILD_SIGNAL,
        )
        watched = self._criu.watch(pid)
        try:
            with criu.opened(arrival.directory) as (fds, numbers):
                await client.become(program, fds, numbers)
            await arrival.wait_ready(self._bodies.wait_end(body), self._locks)
        except (OSError, SsiError) as error:
            await _await_failure(arrival, watched)
            if arrival.stage == ArrivalStage.BACK and (
                again := parent_proxies.get(parent_proxy.now.id)
            ):
                await parent_proxies.wait_for(lambda: again.now.is_settled)
            raise criu.CannotMove.after("the process cannot be restored", error) from error
        finally:
            watched.close()


async def _await_failure(arrival: Arrival, watched: Watched) -> None:
    """Wait a moment for an unrestored process to react to CRIU's exit.

    The process may treat that exit like any other failure.
    """
    if arrival.restorer and arrival.restorer.ended.is_set():
        await wait_at_most(
            BACK_S, wait_first([arrival.wait(ArrivalStage.BACK), watched.ended.wait()])
        )

# SPDX-License-Identifier: GPL-2.0-or-later
"""Restores an arriving process in the place of the local ghost or proxy that has its PID.

That existing process becomes the restored process, or keeps its role if the restore fails.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import os
import signal
from collections.abc import AsyncIterator

from ssi.common.errors import SsiError
from ssi.node.base.waiting import wait_at_most
from ssi.node.migration.criu import criu
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict, make_criu, make_ghost
from ssi.node.migration.criu.watched import Watched, wait_first
from ssi.node.migration.move.arrival import Arrival, ArrivalStage, Predecessor
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle.body import BodyPhase, on_drop
from ssi.node.process.lifecycle.ghost import Ghost, GhostKind
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.local.remedies import Remedy
from ssi.node.process.table.location import Locator
from ssi.node.userland.launcher import STAYS

CHILD_SIGNAL = 1 << (signal.SIGCHLD - 1)
BACK_S = 3.0


def describe_refusal(kind: GhostKind, node: int) -> str:
    """Return what a process cannot do if its ghost or proxy on `node` cannot become the process."""
    is_home = kind is GhostKind.GHOST
    return "cannot return to its home node" if is_home else f"cannot move to node{node}"


class InPlaceRestores:
    """Turns this node's ghosts and proxies into arriving processes, and back after a failure."""

    def __init__(self, locator: Locator, dependencies: Dependencies) -> None:
        self._locator = locator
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
        was, was_stopped = Cell(life.make_again(ghost.now)), self._kernel.is_stopped(ghost.now.pid)
        arrival.predecessor = predecessor = Predecessor(was)
        watched = self._criu.watch(ghost.now.pid)
        try:
            self._ghosts.apply(ghost, life.on_recall, arrival.source, self._locator.node, spec.left)
            # A ghost that only holds the PID since this node's reboot has lost its descriptors.
            if ghost.now.has_descriptors:
                predecessor.duplicate(arrival.files, ghost.now.users.kept, watched)
            arrival.give_up()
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
            await _await_failure(arrival, watched)
            if arrival.stage == ArrivalStage.BACK:
                await wait_first([self._wait_back(was, stopped=was_stopped), watched.ended.wait()])
            elif arrival.given_up:
                # The parent must see the process die.
                watched.kill()
            raise criu.CannotMove.after(f"the process {refusal}", error) from error
        finally:
            predecessor.called.set()
            watched.close()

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

    async def _wait_back(self, ghost: Cell[Ghost], *, stopped: bool) -> None:
        """Wait until the process is a ghost again; stop the ghost if `stopped`."""
        await self._ghosts.wait_for(lambda: ghost.now.is_settled)
        if stopped and ghost.now.kind is not GhostKind.INTERMEDIATE:  # nothing would continue it
            await self._ghosts.stop_again(ghost)

    async def on_question(self, arrival: Arrival, question: Question, number: int) -> PluginAnswer:
        """Answer a ghost or parent proxy that is to become the process, or has failed to."""
        predecessor = arrival.predecessor
        if (
            question == Question.HOME and predecessor and not number
        ):  # only `restart` may name a PID
            # A restore that failed before the fork's report would leave the fork behind.
            await predecessor.called.wait()
            return make_criu(arrival.program, arrival.directory)
        if question == Question.BACK and predecessor and arrival.stage < ArrivalStage.CONTINUES:
            return await self._give_back(arrival, predecessor)
        if question == Question.KEPT and predecessor and number in predecessor.kept:
            return PluginAnswer(Verdict.CONTINUE, os.dup(predecessor.kept[number]))
        return PluginAnswer(Verdict.REFUSED)

    async def _give_back(self, arrival: Arrival, predecessor: Predecessor) -> PluginAnswer:
        """Return the answer that turns an unrestored process back into its ghost or proxy."""
        self._pagers.kill(arrival.move)
        ghost = predecessor.ghost
        if ghost:
            self._ghosts.take_back(ghost)
        if arrival.first.body:
            self._bodies.apply(arrival.first.body, on_drop)
            arrival.first.body = None
        if ghost is None:
            assert predecessor.parent_proxy
            listener = self._bodies.give_back(predecessor.parent_proxy)
            arrival.take_back()
            return PluginAnswer(Verdict.PARENT_PROXY, listener)
        arrival.take_back()
        predecessor.refuse_descriptors(arrival.files)
        return make_ghost(ghost.now.node, predecessor.kept)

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

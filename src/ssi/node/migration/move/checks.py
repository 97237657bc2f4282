# SPDX-License-Identifier: GPL-2.0-or-later
"""`migrate --check` and `cluster drain --check`: the checks of a migration, without migrating.

Nothing is frozen. Each step calls the same function that would refuse a real migration.
"""

from __future__ import annotations

import collections
import contextlib
import os
from collections.abc import Sequence

from ssi.common.errors import SsiError
from ssi.node.base.caller import Caller
from ssi.node.base.waiting import by_own_thread, wait_at_most
from ssi.node.cluster.ics.ics import Ics
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.move import descriptors, messages
from ssi.node.migration.move.departure import Leaver
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.inspection import Inspection, check_accepted
from ssi.node.migration.obstacles.obstacles import ListObstacles, ask_about
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.local.remedies import Obstacle
from ssi.node.process.table.inquiries import Reply
from ssi.node.process.wiring import ProcessTable

ANSWER_S = 5.0
"""A node that takes longer to answer has not refused, because a migration would wait for it."""


class CheckMove(ListObstacles, kind="move-check"):
    """Lists the reasons why a process cannot migrate to any other node."""

    whole: bool = False
    """As in Move."""


class MoveChecks:
    """Runs the checks on the process's node, and asks the possible targets."""

    def __init__(self, table: ProcessTable, dependencies: Dependencies, ics: Ics) -> None:
        self._table = table
        self._rpc = table.rpc
        self._dependencies = dependencies
        self._criu = dependencies.criu
        self._inspection = Inspection(table.relatives, dependencies)
        ics.serve(CheckMove.answered_by(table.remote_calls.pass_on(self._answer)))

    async def ask(self, pid: int, caller: Caller, scope: Scope, *, whole: bool) -> Sequence[str]:
        """Return why a process on any node cannot migrate; raises CannotMove on an error."""
        request = CheckMove(pid, caller, scope, whole)
        return (await ask_about(self._table.remote_calls, request)).obstacles

    async def _answer(self, request: CheckMove) -> Reply:
        processes = ProcessSet(request.pid, request.scope)
        self._criu.check_right(request.pid, request.caller)
        for pid in processes.pids[1:]:
            try:
                with contextlib.suppress(ProcessLookupError):
                    self._criu.check_right(pid, request.caller)
            except CannotMove as error:
                return Reply(obstacles=[f"its descendant {pid}: {error}"])
        found = await self.list_refusals(processes, collections.Counter(), whole=request.whole)
        return Reply(obstacles=found)

    async def list_refusals(
        self, processes: ProcessSet, planned: collections.Counter[int], *, whole: bool = False
    ) -> list[str]:
        """Return why local processes cannot migrate to any node; raises ProcessLookupError.

        `planned` counts the pages that earlier migrations would bring to each node. This
        migration's pages are added to it.
        """
        try:
            await self._criu.learn_kernel()
            if found := await self._inspection.list_lasting(processes):
                return found
            processes = processes.look_again()
            await self._check_objects(processes)
            return await self._try_targets(processes, planned, whole=whole)
        except CannotMove as error:
            return [str(Obstacle.of(error))]

    async def _check_objects(self, processes: ProcessSet) -> None:
        """Raise CannotMove for the refusals that come after the inspection."""
        dependencies, locks, threads = self._dependencies, [], set[int]()
        for pid in processes.pids:
            with contextlib.suppress(OSError):  # the process has exited, or closed a file
                locks += self._criu.list_locks(pid)
                threads.update(map(int, os.listdir(f"/proc/{pid}/task")))
        # The migration would freeze these threads, and so take them out of the queues.
        await dependencies.locks.check(locks, threads)
        with contextlib.suppress(OSError):
            check_accepted(await dependencies.connections.count_unaccepted(processes.pids))
        with contextlib.suppress(OSError):
            await by_own_thread(lambda: descriptors.check_staying(processes))

    async def _try_targets(
        self, processes: ProcessSet, planned: collections.Counter[int], *, whole: bool
    ) -> list[str]:
        """Return the refusal of each other working node, unless one accepts the processes."""
        rpc, bodies = self._rpc, self._table.bodies
        members = [Leaver(pid, 0, bodies.find(pid), "") for pid in processes.pids]
        demand = await self._criu.measure(processes.pids)
        mode = self._criu.choose_mode(processes, whole=whole)
        instructions, found = tuple(self._criu.list_instructions()), []
        for node in sorted(set(rpc.state.view.workers) - {rpc.node}, key=planned.__getitem__):
            request = messages.CheckArrival(mode, demand, instructions, len(members), planned[node])
            try:
                self._inspection.check_target(members, node)
                await wait_at_most(ANSWER_S, rpc.ask(node, request))
            except SsiError as error:
                found.append(f"node{node} would refuse it: {error}")
            else:
                planned[node] += demand.pages
                return []
        return found

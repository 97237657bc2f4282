# SPDX-License-Identifier: GPL-2.0-or-later
"""Drains this node, and migrates its processes away when it leaves the cluster.

The cordon is a drain's only state. Services and disks follow the replicated state by themselves, so
an interrupted drain is simply repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping

from ssi.common.errors import SsiError
from ssi.common.wire import Natural
from ssi.node.base.waiting import wait_until
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.state.runs import Run
from ssi.node.cluster.state.services import Clear
from ssi.node.cluster.state.view import Cordon
from ssi.node.migration.obstacles.obstacles import LOOK_AGAIN_S, LOOKS
from ssi.node.migration.space import ProcessSpace
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.local.jobcontrol import list_children
from ssi.node.services.drain import plan
from ssi.node.services.drain.cordons import restore_cordons, set_cordon
from ssi.node.services.drain.ended import Endings
from ssi.node.services.drain.items import DrainItem, Fate
from ssi.node.services.drain.survey import MAX_REASON, Survey
from ssi.node.services.drain.trees import list_heads
from ssi.node.services.init.events import wait_handled
from ssi.node.services.keepalive import longjobs
from ssi.node.services.keepalive.registry import Registry
from ssi.node.services.leveller.service import Leveller

logger = logging.getLogger(__name__)

EMPTY_S = 60.0
"""How long a node that leaves waits for its processes to move away."""
LIST_S = 2.0
"""The timeout for listing processes, which can block on their locked memory."""
STARTS_S = 90.0
"""How long a drain waits for the next service to start elsewhere; a timer's job may take hours."""
UNMOUNTS_S = 30.0

Report = Callable[[DrainItem], Awaitable[None]]


class DrainNode(Request[None], kind="drain"):
    """Asks a node to drain itself, or only to check. Each item is sent as a partial answer."""

    is_check: bool
    caller: Natural
    """The command's own process, which does not count."""


class Drain:
    """The service that empties this node, for a drain or before the node leaves."""

    def __init__(self, cluster: Cluster, ics: Ics, space: ProcessSpace, leveller: Leveller) -> None:
        self.endings = Endings(ics, space.rpc)
        self._cluster = cluster
        self._node = cluster.node
        self._space = space
        self._leveller = leveller
        self._survey = Survey(cluster, space)
        self._job_runners = longjobs.JobRunners(cluster, ics)
        self._turn = asyncio.Lock()
        cluster.before_up.insert(0, functools.partial(restore_cordons, cluster))
        ics.serve(DrainNode.answered_by(self._answer))

    async def _answer(self, request: DrainNode, call: Call) -> None:
        if request.is_check:
            for item in await self._check(request.caller):
                await call.send(item)
            return
        async with self._turn:
            await self._drain(request.caller, call.send)

    async def _check(self, caller: int) -> list[DrainItem]:
        heads = list_heads(await self._survey.list_work([caller]))
        trees = await self._survey.foresee_trees(heads)
        foreseen = plan.foresee(self._cluster.state, self._node)
        unsaved = await self._ask_jobs(plan.list_leaving(foreseen, self._node), "check")
        held = plan.list_services(foreseen, self._node).items()
        services = [unsaved.get(run.name, item) for run, item in held]
        moving = [one.pid for one in trees if one.fate is Fate.MOVES]
        remains = await self._survey.list_remains(moving)
        return [*trees, *await self._survey.list_roles(), *services, *remains]

    async def _drain(self, caller: int, report: Report) -> None:
        await set_cordon(self._cluster, self._node, Cordon())
        await wait_until(lambda: not self._space.has_newcomers, timeout_s=EMPTY_S)
        # Migrate the processes first, so that no migration coincides with a new director.
        await self._move_trees(caller, report, looks=1)
        blockers = await self._hand_over(report)
        # A service may have left users' processes behind, or have prevented their migration.
        blockers += await self._move_trees(caller, report, looks=LOOKS)
        await self._settle()
        for item in blockers + await self._survey.list_remains():
            await report(item)

    def _check_wanted(self) -> None:
        if self._node not in self._cluster.state.view.cordons:
            raise SsiError(f"node{self._node} was uncordoned during the drain")

    async def _settle(self) -> None:
        """Wait until the migrations have ended and their ghosts have closed unneeded files."""
        await self._space.departures.settle()
        ghosts = self._space.ghosts
        await ghosts.wait_for(lambda: all(one.is_settled for one in ghosts), timeout_s=LIST_S)

    async def _move_trees(self, caller: int, report: Report, *, looks: int) -> list[DrainItem]:
        """Migrate each process tree that will not need this node; return the others."""
        blockers: list[DrainItem] = []
        for look in range(looks):
            await asyncio.sleep(LOOK_AGAIN_S if look and blockers else 0)
            blockers = []
            for pid in list_heads(await self._survey.list_work([caller])):
                self._check_wanted()
                if (item := await self._move_tree(pid)) and item.fate is Fate.MOVES:
                    await report(item)
                elif item:
                    blockers.append(item)
        return blockers

    async def _move_tree(self, pid: int) -> DrainItem | None:
        item = await self._survey.judge_tree(pid)
        if item is None or item.fate is Fate.BLOCKS:
            return item
        try:
            node = await self._leveller.send_away(ProcessSet(pid, Scope.TREE))
        except ProcessLookupError:
            return None
        except SsiError as error:
            return dataclasses.replace(item, fate=Fate.BLOCKS, reason=str(error)[:MAX_REASON])
        return dataclasses.replace(item, node=node)

    async def _hand_over(self, report: Report) -> list[DrainItem]:
        """Give up the init node's role, the services and the disks; return those that stay."""
        cluster, node = self._cluster, self._node
        await wait_handled(cluster, node)
        roles = await self._survey.list_roles()
        if any(one.fate is Fate.BLOCKS and one.name != "/" for one in roles):
            # The services would start without their disk.
            return [one for one in roles if one.fate is Fate.BLOCKS]
        self._check_wanted()
        leaving = plan.list_leaving(plan.foresee(cluster.state, node), node)
        unsaved = await self._ask_jobs(leaving, "save")
        leaving = {run: item for run, item in leaving.items() if run.name not in unsaved}
        self._check_wanted()
        await set_cordon(cluster, node, Cordon(is_drained=True))
        for item in *(one for one in roles if one.fate is Fate.MOVES), *leaving.values():
            await report(item)
        await cluster.changes.wait_for(
            lambda: all(run.name in unsaved for run in plan.list_leaving(cluster.state, node))
        )
        await cluster.changes.wait_within(
            UNMOUNTS_S, lambda: not cluster.state.mounts.list_leaving(cluster.state.view, node)
        )
        await self._wait_started(leaving)
        state = cluster.state
        held = plan.list_services(state, node).items()
        staying = [unsaved.get(run.name, item) for run, item in held]
        staying[:0] = await self._survey.list_roles()
        reasons = {
            one: one.reason or "it has not left the node; the node's log gives the reason"
            for one in staying
        }
        reasons |= {one: plan.find_failure(state, run) for run, one in leaving.items()}
        return [
            DrainItem(Fate.BLOCKS, one.kind, one.name, why) for one, why in reasons.items() if why
        ]

    async def _wait_started(self, leaving: Collection[Run]) -> None:
        """Wait for the services to start elsewhere. Only TimeoutStartSec= limits a unit's start."""
        cluster = self._cluster

        def is_starting() -> bool:
            self._check_wanted()
            return any(plan.is_starting(cluster.state, run) for run in leaving)

        def is_activating() -> bool:
            self._check_wanted()
            return any(plan.is_activating(cluster.state, run) for run in leaving)

        while True:
            await cluster.changes.wait_within(
                STARTS_S, lambda: is_activating() or not is_starting()
            )
            if not is_activating():
                return
            await cluster.changes.wait_for(lambda: not is_activating())

    async def _ask_jobs(
        self, leaving: Mapping[Run, DrainItem], wanted: longjobs.Wanted
    ) -> dict[str, DrainItem]:
        """Return the long jobs that cannot be saved, by slot. A saved job resumes elsewhere."""
        unsaved = {}
        for job in longjobs.list_jobs(self._cluster.state, self._node):
            if item := next((leaving[run] for run in leaving if run.name == job.slot.name), None):
                if refusal := await self._job_runners.ask(job.program.name, wanted):
                    reason = f"it cannot be saved: {refusal}"
                    unsaved[job.slot.name] = DrainItem(Fate.BLOCKS, item.kind, item.name, reason)
                elif wanted == "save":
                    await Registry(self._cluster).commit(Clear(frozenset({job.slot.number}), True))
        return unsaved

    # -- a node that leaves ----------------------------------------------------------------------

    async def empty(self) -> None:
        """Migrate all possible processes before this node leaves, unless all nodes leave."""
        state = self._cluster.known
        if state is None or state.init.shutdown:
            return
        staying: dict[int, str] = {}
        try:
            async with asyncio.timeout(EMPTY_S):
                await wait_until(lambda: not self._space.has_newcomers, timeout_s=EMPTY_S)
                staying = dict.fromkeys(
                    await self._survey.list_work(), "the time limit for migrations has expired"
                )
                await self._save_all(staying)
                await self._settle()
        except TimeoutError:
            logger.warning("not all processes have migrated within %.0f s", EMPTY_S)
        left, needy = list(staying), {}
        with contextlib.suppress(TimeoutError):
            left = await asyncio.wait_for(self._survey.list_work(), LIST_S)
            needy = await asyncio.wait_for(self._survey.list_needy(), LIST_S)
        reasons = {pid: staying.get(pid, "it started too late to be migrated") for pid in left}
        await self.endings.announce(reasons, are_away=False)
        await self.endings.announce(needy, are_away=True)
        self._space.ghosts.release(needy)

    async def _save_all(self, staying: dict[int, str]) -> None:
        """Migrate process trees, and then parts of the remaining ones; `staying` gets the reasons.

        All trees that cannot migrate yet share each pause between the attempts.
        """
        for look in range(LOOKS):
            heads = list_heads(await self._survey.list_work())
            await asyncio.sleep(LOOK_AGAIN_S if look and heads else 0)
            for pid in heads:
                staying[pid] = await self._save(ProcessSet(pid, Scope.TREE))
        for pid in await self._survey.list_work():
            if not self._space.locator.only_holds_pid(pid):
                staying[pid] = await self._save(ProcessSet(pid, Scope.TREE))
                if staying[pid] and list_children(pid):
                    staying[pid] = await self._save(ProcessSet(pid))

    async def _save(self, processes: ProcessSet) -> str:
        """Migrate processes away; return the reason if they have to stay."""
        try:
            if found := await self._space.obstacles.find(processes):
                return found[0]
            await self._leveller.send_away(processes)
        except ProcessLookupError:
            return ""
        except SsiError as error:
            return str(error)
        return ""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Surveys this node's processes, roles and objects, and predicts what a drain does with each."""

from __future__ import annotations

import collections
import contextlib
import functools
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator

from ssi.common.textfile import make_printable
from ssi.node.base.processes import read_name
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster.cluster import Cluster
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.obstacles.obstacles import LOOKS
from ssi.node.migration.space import ProcessSpace
from ssi.node.objects.connections.connection import Connection
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.lifecycle.body import BodyPhase
from ssi.node.process.service.processes import Choice, list_chosen
from ssi.node.services.drain import needs, plan, trees
from ssi.node.services.drain.items import DrainItem, Fate
from ssi.node.services.engine.plan import lineage_of
from ssi.node.services.mounts.kernel import find_user, is_below, read_mounts

MAX_REASON = 500


class Survey:
    """The queries about this node that both a drain and its dry run use."""

    def __init__(self, cluster: Cluster, space: ProcessSpace) -> None:
        self._cluster = cluster
        self._space = space
        self._node = cluster.node

    async def list_work(self, skipped: Collection[int] = ()) -> list[int]:
        """Return the processes that have to move, each after its parent."""
        hidden = {*self._space.locator.hidden, *skipped}
        lineages = plan.list_lineages(self._cluster.state, self._node)
        return await by_own_thread(lambda: trees.list_work(self._node, lineages, hidden))

    async def foresee_trees(self, heads: Iterable[int]) -> list[DrainItem]:
        """Predict the fate of each process tree, including the checks of a real migration."""
        planned = collections.Counter[int]()
        find = functools.partial(self._space.move_checks.list_refusals, planned=planned)
        return [item for pid in heads if (item := await self._judge(pid, find))]

    async def judge_tree(self, pid: int) -> DrainItem | None:
        """Return the fate of a process tree that is about to migrate; None if it has exited."""
        return await self._judge(pid, self._space.obstacles.find)

    async def _judge(
        self, pid: int, find: Callable[[ProcessSet], Awaitable[list[str]]]
    ) -> DrainItem | None:
        processes = ProcessSet(pid, Scope.TREE)
        more = f" and {len(processes.pids) - 1} more" if processes.pids[1:] else ""
        name = f"({make_printable(read_name(pid))}){more}"
        try:
            found = await find(processes)
            found = found or await by_own_thread(lambda: self._list_needs(pid))
        except ProcessLookupError:
            return None
        except CannotMove as error:
            found = [str(error)]
        if not set(self._cluster.state.view.workers) - {self._node}:
            found.append(plan.NO_OTHER)
        if found:
            return DrainItem(Fate.BLOCKS, "process", name, found[0][:MAX_REASON], pid=pid)
        return DrainItem(Fate.MOVES, "process", name, pid=pid)

    def _list_needs(self, pid: int) -> list[str]:
        for _ in range(LOOKS):
            processes = ProcessSet(pid, Scope.TREE)
            leads_away = functools.partial(self._leads_away, processes)
            with contextlib.suppress(OSError):  # the process tree has changed
                fifos = self._space.shared_objects.list_fifos(processes)
                return list(needs.find_of_tree(processes, fifos, leads_away))
        return []  # its ghosts are checked after the migration

    def _leads_away(self, processes: ProcessSet, handle: int) -> bool:
        with contextlib.suppress(OSError):  # no ghost is left to lose
            owner = self._space.bodies.of(handle)[0].now
            return owner.phase is BodyPhase.LINK or owner.pid in processes.pids
        return True

    async def list_needy(self) -> dict[int, str]:
        """Return the processes of other nodes that use a descriptor of their ghosts here."""
        pids, lineages = (
            self._space.ghosts.pids,
            plan.list_lineages(self._cluster.state, self._node),
        )

        def look() -> dict[int, str]:
            ours = (
                pid for pid in sorted(pids) if not trees.is_of_service(pid, self._node, lineages)
            )
            return {pid: reason for pid in ours if (reason := needs.find_of_ghost(pid))}

        return await by_own_thread(look)

    async def list_roles(self) -> list[DrainItem]:
        """Return the init node's role and the disks. A disk blocks if a process on it stays."""
        state = self._cluster.state
        leaving = plan.list_leaving(plan.foresee(state, self._node), self._node)

        def judge(item: DrainItem) -> DrainItem:
            if item.kind == "disk" and item.fate is Fate.MOVES:
                if other := _find_further_mount(self._space.launcher.pid, item.name):
                    return DrainItem(
                        Fate.BLOCKS, "disk", item.name, f"the mount on {other} uses it"
                    )
                following = (run for run, one in leaving.items() if one.node == item.node)
                choices = (Choice(lineage_of(run.kind, run.name)) for run in following)
                ending = {pid for choice in choices for pid in list_chosen(choice)}
                if user := find_user(item.name, ending):
                    reason = f"process {user} uses it, and would not restart on node{item.node}"
                    return DrainItem(Fate.BLOCKS, "disk", item.name, reason)
            return item

        return await by_own_thread(lambda: list(map(judge, plan.list_roles(state, self._node))))

    async def list_remains(self, moving: Collection[int] = ()) -> list[DrainItem]:
        """Return what no drain can remove. The process trees in `moving` have not left yet."""
        space, state = self._space, plan.foresee(self._cluster.state, self._node)
        items = [
            DrainItem(Fate.BLOCKS, "process", f"on node{space.locator.find(pid)}", reason, pid=pid)
            for pid, reason in (await self.list_needy()).items()
        ]
        pids = [pid for first in moving for pid in ProcessSet(first, Scope.TREE).pids]
        items += _describe_connections(space.connections.list_homed(pids))
        items += _describe_connections(await space.connections.leftovers.list_forwarded())
        # A server removes its semaphores when it stops.
        with_sets = not plan.list_leaving(state, self._node)
        names = needs.list_objects(space.launcher.pid, with_sets=with_sets)
        reason = "it is stored in the drained node's kernel"
        return items + [DrainItem(Fate.BLOCKS, "object", name, reason) for name in names]


def _find_further_mount(sees: int, target: str) -> str:
    mounts = read_mounts(sees)
    devices = {one.device for one in mounts if one.target == target}
    related = (one for one in mounts if one.device in devices or is_below(one.target, target))
    return next((one.target for one in related if one.target != target), "")


def _describe_connections(connections: Collection[Connection]) -> Iterator[DrainItem]:
    for one in connections:
        name = f"from {one.own} port {one.own_port} to {one.other} port {one.other_port}"
        yield DrainItem(
            Fate.BLOCKS, "connection", name, "its packets pass through the drained node"
        )

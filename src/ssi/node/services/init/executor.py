# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs this node's entries of inittab.ssi, and stops all other entries on this node."""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import logging
from collections.abc import Mapping

from ssi.common.changes import Changes
from ssi.node.base.marks import Mark
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.init import Ran
from ssi.node.process.lineages import Choice
from ssi.node.process.supervision import ServiceSupervisor
from ssi.node.services.init.jobs import TERM_S, Jobs
from ssi.node.services.init.plan import Task, lineage_of, list_lasting, list_tasks

logger = logging.getLogger(__name__)

FAST = 10
FAST_S = 120.0
PAUSE_S = 300.0
"""An entry that is started FAST times in FAST_S rests for PAUSE_S, as with sysvinit."""

PREFIX = "entry."
"""The prefix of the executor's job keys."""


@dataclasses.dataclass(slots=True, eq=False)
class _Run:
    """One key that is run, has ended and is remembered, or is being stopped."""

    running: asyncio.Task[None] | None = None
    stopping: asyncio.Task[None] | None = None

    @property
    def idle(self) -> bool:
        return self.stopping is None and (self.running is None or self.running.done())


class Executor:
    """Follows the plan."""

    def __init__(self, cluster: Cluster, jobs: Jobs, supervisor: ServiceSupervisor) -> None:
        self.changes = Changes()
        """Notified when a job has ended, and when the replicated state has changed."""
        self._cluster = cluster
        self._jobs = jobs
        self._supervisor = supervisor
        self._runs: dict[str, _Run] = {}
        self._closed = False
        cluster.on_change.append(lambda *_: self.changes.notify())

    @property
    def idle(self) -> bool:
        """Whether no job of the executor runs."""
        return all(run.idle for run in self._runs.values())

    async def run(self) -> None:
        """Follow the plan until cancelled; running jobs survive the cancellation."""
        await self._cluster.wait_known()
        await self._jobs.wait_known()
        async with asyncio.TaskGroup() as group:
            self._adopt(group)
            while True:
                self._reconcile(group)
                await self.changes.wait()

    async def close(self) -> None:
        """Stop all jobs, and start no more; return when the jobs have ended."""
        self._closed = True
        self.changes.notify()
        await self.changes.wait_for(lambda: self.idle)

    def _tasks(self) -> Mapping[str, Task]:
        if self._closed:
            return {}
        tasks = list_tasks(self._cluster.state, self._cluster.node)
        return {PREFIX + task.key: task for task in tasks}

    def _is_wanted(self, key: str, tasks: Mapping[str, Task]) -> bool:
        """Return whether the job under `key` is to keep running."""
        if key in tasks:
            return True
        lasting = list_lasting(self._cluster.state, self._cluster.node)
        return not self._closed and key.removeprefix(PREFIX) in lasting

    def _adopt(self, group: asyncio.TaskGroup) -> None:
        """Stop the previous ssid's jobs that the plan no longer wants."""
        wanted = self._tasks()
        for key in self._jobs.find():
            if key.startswith(PREFIX) and not self._is_wanted(key, wanted):
                self._runs[key] = run = _Run()
                run.stopping = group.create_task(self._stop(key, run))

    def _reconcile(self, group: asyncio.TaskGroup) -> None:
        if self._cluster.known is None and not self._closed:
            return  # jobs keep running until the state is known
        wanted = self._tasks()
        for key, run in reversed(self._runs.items()):
            if run.stopping is None and not self._is_wanted(key, wanted):
                run.stopping = group.create_task(self._stop(key, run))
        if any(run.stopping for run in self._runs.values()):
            return  # no job starts before the unwanted jobs have ended
        for key, task in wanted.items():
            if key not in self._runs:
                self._runs[key] = _Run(group.create_task(self._follow(key, task)))

    async def _follow(self, key: str, task: Task) -> None:
        mark, node = None, self._cluster.node
        if task.is_exclusive or task.has_own_run:
            mark = Mark(lineage_of(task.entry.id), node, floats=True, own_run=task.has_own_run)
        if task.is_exclusive and key not in self._jobs.find():
            await self._end_strays(task)
        if task.respawns:
            await self._respawn(key, task, mark)
        else:
            await self._run_once(key, task, mark)

    async def _end_strays(self, task: Task) -> None:
        """End the processes of an entry that have outlived the node that started them."""
        view, entry = self._cluster.state.view, task.entry
        meant = (node for node in view.members if entry.is_for(node, view.init_node))
        others = tuple(node for node in meant if node != self._cluster.node)
        choice = Choice(lineage_of(entry.id), floats=True, spared=others)
        await self._supervisor.clear(choice, f"entry {entry.id}", timeout_s=TERM_S)
        await self._supervisor.wait_disks()

    async def _stop(self, key: str, run: _Run) -> None:
        if run.running:
            run.running.cancel()
            await asyncio.wait({run.running})
        await self._jobs.stop(key)
        self._jobs.forget(key)
        del self._runs[key]
        self.changes.notify()

    async def _run_once(self, key: str, task: Task, mark: Mark | None) -> None:
        status = await self._jobs.run_entry(key, task.entry, mark)
        if status:
            logger.warning("entry %s ended with status %d", task.entry.id, status)
        self._cluster.propose(Ran(task.mark))
        self.changes.notify()

    async def _respawn(self, key: str, task: Task, mark: Mark | None) -> None:
        starts_s: collections.deque[float] = collections.deque(maxlen=FAST)
        loop = asyncio.get_running_loop()
        while True:
            now_s = loop.time()
            if len(starts_s) == FAST and now_s - starts_s[0] < FAST_S:
                logger.error(
                    "entry %s ends as soon as it begins: %d starts in %.0f s, again in %.0f s",
                    task.entry.id,
                    FAST,
                    FAST_S,
                    PAUSE_S,
                )
                starts_s.clear()
                await asyncio.sleep(PAUSE_S)
            starts_s.append(now_s)
            status = await self._jobs.run_entry(key, task.entry, mark)
            logger.info("entry %s ended with status %d", task.entry.id, status)
            self._jobs.forget(key)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Carries out keepalive's plan: the init node gives slots to nodes, which run the programs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection

from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.keepalive import Place
from ssi.node.cluster.state.state import State
from ssi.node.process.lineages import Choice, Lineages
from ssi.node.process.supervision import ServiceSupervisor
from ssi.node.services.keepalive.plan import Step, find_moved, lineage_of, list_steps, next_time
from ssi.node.services.keepalive.run import PREFIX, Run


class Executor:
    """Follows a run for each slot that this node holds."""

    def __init__(self, cluster: Cluster, supervisor: ServiceSupervisor) -> None:
        self._cluster = cluster
        self._supervisor = supervisor
        self._launcher = supervisor.launcher
        self._runs: dict[int, tuple[Run, asyncio.Task[None]]] = {}
        self._closed = False

    async def run(self) -> None:
        """Run the programs until cancelled; running programs survive the cancellation."""
        await self._cluster.wait_known()
        await self._launcher.wait_connected()
        async with asyncio.TaskGroup() as group:
            # Include programs that were deregistered while no ssid was running.
            self._follow(group, self._find_jobs())
            while True:
                self._follow(group, self._find_held())
                await self._cluster.changes.wait()

    async def close(self) -> None:
        """Stop all programs, and start no more; return when the programs have ended."""
        self._closed = True
        for run, task in self._runs.values():
            run.closed = True
            if run.slot is None:
                task.cancel()
        self._cluster.changes.notify()
        if self._runs:
            await asyncio.wait({task for _, task in self._runs.values()})

    def _find_jobs(self) -> set[int]:
        keys = (key for key in self._launcher.keys if key.startswith(PREFIX))
        return {int(key.removeprefix(PREFIX)) for key in keys}

    def _find_held(self) -> set[int]:
        here = (self._cluster.node, self._cluster.boot)
        slots = self._cluster.state.keepalive.slots
        return {slot.run for slot in slots if (slot.node, slot.boot) == here}

    def _follow(self, group: asyncio.TaskGroup, numbers: Collection[int]) -> None:
        for number in numbers:
            if number not in self._runs and not self._closed:
                run = Run(self._cluster, self._supervisor, number)
                self._runs[number] = run, group.create_task(run.follow())
        for number, (_, task) in tuple(self._runs.items()):
            if task.done() and number not in numbers:
                del self._runs[number]


async def decide(cluster: Cluster, lineages: Lineages) -> None:
    """Propose each step of the plan once while this node is the init node, until cancelled."""
    steps: tuple[Step, ...] = ()
    while True:
        state = cluster.known
        proposed, steps = steps, ()
        until_s = None
        if state is not None and state.view.init_node == cluster.node:
            now = time.time()
            steps = list_steps(state, now)
            for step in steps:
                if step not in proposed:
                    cluster.propose(await _follow_move(lineages, state, step))
            moment = next_time(state, now)
            until_s = moment and moment - now
        await _wait_changed(cluster, state, until_s)


async def _wait_changed(cluster: Cluster, state: State | None, timeout_s: float | None) -> None:
    await cluster.changes.wait_within(timeout_s, lambda: cluster.known is not state)


async def _follow_move(lineages: Lineages, state: State, step: Step) -> Step:
    """Return `step`; for a program that had left its slot's node, the step that follows it."""
    slot = find_moved(state, step) if isinstance(step, Place) else None
    if slot is None:
        return step
    node = await lineages.locate(Choice(lineage_of(slot), floats=True), slot.pid)
    if node is None:
        return step
    return Place(slot.number, slot.run, node, state.view.boot_of(node), follow=True)

# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's part in keepalive: ssid runs the programs whose slots this node holds."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from ssi.node.cluster.cluster import Cluster
from ssi.node.process.lineages import Lineages
from ssi.node.services.keepalive.run import PREFIX, Run
from ssi.node.userland.launcher import Launcher


class Executor:
    """Follows a run for each slot that this node holds."""

    def __init__(self, cluster: Cluster, launcher: Launcher, lineages: Lineages) -> None:
        self._cluster = cluster
        self._launcher = launcher
        self._lineages = lineages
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
                run = Run(self._cluster, self._launcher, self._lineages, number)
                self._runs[number] = run, group.create_task(run.follow())
        for number, (_, task) in tuple(self._runs.items()):
            if task.done() and number not in numbers:
                del self._runs[number]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Gives registered programs to nodes, while this node is the init node."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping

from ssi.node.cluster import Cluster
from ssi.node.keepalive.plan import Step, find_moved, lineage_of, list_steps, next_time
from ssi.node.lineages import Choice, Lineages
from ssi.node.state.state import State


class Decider:
    """Proposes each step of the plan once."""

    def __init__(self, cluster: Cluster, lineages: Lineages) -> None:
        self._cluster = cluster
        self._lineages = lineages
        self._proposed: tuple[Step, ...] = ()

    async def run(self) -> None:
        """Decide until cancelled."""
        while True:
            state = self._cluster.known
            until_s = None
            if state is not None and state.view.init_node == self._cluster.node:
                now = time.time()
                await self._propose(state, list_steps(state, now))
                moment = next_time(state, now)
                until_s = moment and moment - now
            else:
                self._proposed = ()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(until_s):
                    await self._wait_changed(state)

    async def _wait_changed(self, state: State | None) -> None:
        await self._cluster.changes.wait_for(lambda: self._cluster.known is not state)

    async def _propose(self, state: State, steps: tuple[Step, ...]) -> None:
        for step in steps:
            if step not in self._proposed:
                fields = {**step.fields, **await self._find_moved(state, step)}
                self._cluster.propose("keepalive", step.operation, **fields)
        self._proposed = steps

    async def _find_moved(self, state: State, step: Step) -> Mapping[str, object]:
        """Return the node where the program lives on, if the program had left its slot's node."""
        slot = find_moved(state, step)
        if slot is None:
            return {}
        node = await self._lineages.locate(Choice(lineage_of(slot), floats=True), slot.pid)
        if node is None:
            return {}
        return {"node": node, "boot": state.view.boot_of(node), "follow": True}

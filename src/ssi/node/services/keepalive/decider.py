# SPDX-License-Identifier: GPL-2.0-or-later
"""Gives registered programs to nodes, while this node is the init node."""

from __future__ import annotations

import time

from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.keepalive import Place
from ssi.node.cluster.state.state import State
from ssi.node.process.lineages import Choice, Lineages
from ssi.node.services.keepalive.plan import Step, find_moved, lineage_of, list_steps, next_time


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
            await wait_at_most(until_s, self._wait_changed(state))

    async def _wait_changed(self, state: State | None) -> None:
        await self._cluster.changes.wait_for(lambda: self._cluster.known is not state)

    async def _propose(self, state: State, steps: tuple[Step, ...]) -> None:
        for step in steps:
            if step not in self._proposed:
                self._cluster.propose(await self._follow_move(state, step))
        self._proposed = steps

    async def _follow_move(self, state: State, step: Step) -> Step:
        """Return `step`; for a program that had left its slot's node, the step that follows it."""
        slot = find_moved(state, step) if isinstance(step, Place) else None
        if slot is None:
            return step
        node = await self._lineages.locate(Choice(lineage_of(slot), floats=True), slot.pid)
        if node is None:
            return step
        return Place(slot.number, slot.run, node, state.view.boot_of(node), follow=True)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The init node gives slots to nodes."""

from __future__ import annotations

from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.keepalive import Place
from ssi.node.cluster.state.state import State
from ssi.node.process.lineages import Choice, Lineages
from ssi.node.services.engine.standing import Context
from ssi.node.services.keepalive.plan import Step, find_moved, lineage_of, list_steps, next_time


async def place_slots(context: Context) -> None:
    """Propose each step of the plan once while this node is the init node, until cancelled."""
    cluster, lineages = context.cluster, context.supervisor.lineages
    steps: tuple[Step, ...] = ()
    while True:
        state = cluster.known
        proposed, steps = steps, ()
        until_s = None
        if state is not None and state.view.init_node == cluster.node:
            now = context.clock()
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

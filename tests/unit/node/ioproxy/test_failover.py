# SPDX-License-Identifier: GPL-2.0-or-later
"""The heir of dead nodes recreates their objects, and tells all nodes."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping
from typing import Any

from ssi.common.changes import Changes
from ssi.node.cluster.cluster import OnChange
from ssi.node.cluster.state.objects import Home, Objects, Table
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.ioproxy.failover import Failover
from support.operations import apply_all

OWN, DEAD = Home(1, "a"), Home(2, "b")


class Surviving:
    """The cluster, and the I/O proxy, of the node that is left: each operation is done at once."""

    node, boot = OWN.node, OWN.boot

    def __init__(self) -> None:
        homes = {**Objects().homes, Table.RANGE: {"8": OWN, "16": DEAD}}
        homes[Table.QUEUE] = {"kept": DEAD, "lost": DEAD, "own": OWN}
        view = View(nodes={OWN.node: Node(NodeState.UP, OWN.boot, 0.0)})
        self.state = dataclasses.replace(State(), view=view, objects=Objects(homes))
        self.changes = Changes()
        self._callback: OnChange = lambda _before, _now: None

    @property
    def known(self) -> State:
        return self.state

    async def follow_objects(self, callback: OnChange) -> None:
        self._callback = callback
        callback(State(), self.state)

    def propose(self, operation) -> None:
        before, self.state = self.state, apply_all(operation, state=self.state)
        asyncio.get_running_loop().call_soon(self._notify, before)

    def _notify(self, before: State) -> None:
        self._callback(before, self.state)
        self.changes.notify()


def test_all_kinds_are_taken_in_one_go() -> None:
    asked: list[list[Home]] = []

    async def make_queues(dead: list[Home]) -> Mapping[Table, list[str]]:
        asked.append(dead)
        return {Table.QUEUE: ["kept"]}

    async def make_ipc(_: list[Home]) -> Mapping[Table, list[str]]:
        return {Table.KEY: ["1-00000005"], Table.MOVED: ["1-262144"]}

    async def run() -> Objects:
        node: Any = Surviving()
        failover = Failover(node, node)
        failover.makers += [make_queues, make_ipc]
        await failover.run()
        async with asyncio.timeout(10):
            await node.changes.wait_for(lambda: not node.state.objects.list_dead(node.state.view))
        objects: Objects = node.state.objects
        return objects

    taken = asyncio.run(run())
    assert asked == [[DEAD]]
    assert taken.homes[Table.QUEUE] == {"kept": OWN, "own": OWN}
    assert taken.homes[Table.KEY] == {"1-00000005": OWN}
    assert taken.homes[Table.MOVED] == {"1-262144": OWN}
    assert taken.homes[Table.TAKER] == {}
    assert taken.homes[Table.HEIR] == {DEAD.boot: OWN}

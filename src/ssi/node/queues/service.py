# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's POSIX message queue service."""

from __future__ import annotations

import asyncio

from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.ics import Ics
from ssi.node.launcher import Launcher
from ssi.node.porter.frames import Kind
from ssi.node.porter.heirs import Heirs
from ssi.node.porter.porter import Porter
from ssi.node.porter.snapshots import Snapshots
from ssi.node.porter.taking import Taking
from ssi.node.proc.mount import QUEUES, open_channel
from ssi.node.process.device import Device
from ssi.node.queues.ends import Ends
from ssi.node.queues.homes import Homes
from ssi.node.queues.own import Own
from ssi.node.queues.tree import Tree
from ssi.node.state.state import State


class Queues:
    """Connects the parts of the queue service."""

    def __init__(
        self, cluster: Cluster, ics: Ics, launcher: Launcher, porter: Porter, asking: Asking,
        device: Device, taking: Taking,
    ) -> None:  # fmt: skip
        self._launcher = launcher
        self._porter = porter
        self._homes = Homes(cluster)
        snapshots = Snapshots(Kind.QUEUE)
        heirs = Heirs(Kind.QUEUE, snapshots, porter, cluster, asking, ics)
        self._own = Own(self._homes, porter, snapshots, heirs, ics)
        taking.makers.append(self._own.take)
        self._ends = Ends(self._homes, self._own, porter, asking)
        self._tree = Tree(self._homes, self._ends, asking, ics)
        device.serve_queues(self._ends)

    async def run(self) -> None:
        """Take part, once the root is mounted, until cancelled."""
        await self._homes.mount()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._show())
            await self._porter.follow_objects(self._hear_changes)
            self._ends.take_over()
            await self._homes.look_at_all()

    def _hear_changes(self, _before: State, _now: State) -> None:
        self._own.hear_changes()
        self._ends.hear_changes()

    async def _show(self) -> None:
        if channel := await open_channel(self._launcher, QUEUES):
            await channel.run(self._tree.answer)

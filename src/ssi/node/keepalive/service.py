# SPDX-License-Identifier: GPL-2.0-or-later
"""Keepalive's tasks on this node, once it is up."""

from __future__ import annotations

import asyncio

from ssi.node.cluster import Cluster
from ssi.node.health import keep_running
from ssi.node.keepalive.decider import Decider
from ssi.node.keepalive.keeper import Keeper
from ssi.node.keepalive.record import Record
from ssi.node.launcher import Launcher
from ssi.node.lineages import Lineages


class KeepaliveService:
    """The keeper, the decider and the record; a node that leaves closes `keeper`."""

    def __init__(self, cluster: Cluster, launcher: Launcher, lineages: Lineages) -> None:
        self.keeper = Keeper(cluster, launcher, lineages)
        self._decider = Decider(cluster, lineages)
        self._record = Record(cluster)

    async def run(self) -> None:
        """Serve until cancelled; running programs survive the cancellation."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self.keeper.run())
            group.create_task(self._decider.run())
            group.create_task(keep_running("keepalive's record", self._record.run))

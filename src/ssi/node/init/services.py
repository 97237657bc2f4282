# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's tasks for the cluster's init, once the node is up."""

from __future__ import annotations

import asyncio

from ssi.node.cluster import Cluster
from ssi.node.health import keep_running
from ssi.node.init.ctrlaltdel import CtrlAltDel
from ssi.node.init.events import Events
from ssi.node.init.executor import Executor
from ssi.node.init.inittab import begin
from ssi.node.init.jobs import Jobs
from ssi.node.keepalive.service import KeepaliveService
from ssi.node.launcher import Launcher
from ssi.node.lineages import Lineages


class InitServices:
    """Entries, events, keys and keepalive; Descent uses `executor` to take the node down."""

    def __init__(
        self, cluster: Cluster, launcher: Launcher, console: str, lineages: Lineages
    ) -> None:
        jobs = Jobs(cluster, launcher, console)
        self.executor = Executor(cluster, jobs, lineages)
        self._keepalive = KeepaliveService(cluster, launcher, lineages)
        self._cluster = cluster
        self._events = Events(cluster, jobs)
        self._keys = CtrlAltDel(cluster, jobs)

    async def run(self) -> None:
        """Serve until cancelled; running jobs survive the cancellation."""
        async with asyncio.TaskGroup() as group:
            group.create_task(keep_running("inittab.ssi", lambda: begin(self._cluster)))
            group.create_task(self.executor.run())
            group.create_task(keep_running("rc.nodeup and rc.nodedown", self._events.run))
            group.create_task(keep_running("ctrl-alt-del", self._keys.run))
            group.create_task(self._keepalive.run())

    async def close(self) -> None:
        """Stop all jobs of init and keepalive; return when the jobs have ended."""
        await asyncio.gather(self.executor.close(), self._keepalive.keeper.close())

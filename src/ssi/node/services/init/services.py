# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's tasks for the cluster's init, once the node is up."""

from __future__ import annotations

import asyncio

from ssi.node.base.health import auto_restart
from ssi.node.cluster.cluster import Cluster
from ssi.node.process.lineages import Lineages
from ssi.node.services.init.ctrlaltdel import CtrlAltDel
from ssi.node.services.init.events import Events
from ssi.node.services.init.executor import Executor
from ssi.node.services.init.inittab import begin
from ssi.node.services.init.jobs import Jobs
from ssi.node.services.keepalive import executor as keepalive
from ssi.node.services.keepalive.decider import Decider
from ssi.node.services.keepalive.record import Record
from ssi.node.userland.launcher import Launcher


class InitServices:
    """Entries, events, keys and keepalive; ShutdownDriver takes the node down by `executor`."""

    def __init__(
        self, cluster: Cluster, launcher: Launcher, console: str, lineages: Lineages
    ) -> None:
        jobs = Jobs(cluster, launcher, console)
        self.executor = Executor(cluster, jobs, lineages)
        self._keepalive = keepalive.Executor(cluster, launcher, lineages)
        self._decider = Decider(cluster, lineages)
        self._record = Record(cluster)
        self._cluster = cluster
        self._events = Events(cluster, jobs)
        self._keys = CtrlAltDel(cluster, jobs)

    async def run(self) -> None:
        """Serve until cancelled; running jobs survive the cancellation."""
        async with asyncio.TaskGroup() as group:
            group.create_task(auto_restart("inittab.ssi", lambda: begin(self._cluster)))
            group.create_task(self.executor.run())
            group.create_task(auto_restart("rc.nodeup and rc.nodedown", self._events.run))
            group.create_task(auto_restart("ctrl-alt-del", self._keys.run))
            group.create_task(self._keepalive.run())
            group.create_task(self._decider.run())
            group.create_task(auto_restart("keepalive's record", self._record.run))

    async def close(self) -> None:
        """Stop all jobs of init and keepalive; return when the jobs have ended."""
        await asyncio.gather(self.executor.close(), self._keepalive.close())

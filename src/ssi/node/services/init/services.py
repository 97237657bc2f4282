# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's tasks for the cluster's init, once the node is up."""

from __future__ import annotations

import asyncio

from ssi.node.base.health import auto_restart
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.process.supervision import ServiceSupervisor
from ssi.node.services.init.events import follow_events, follow_keys
from ssi.node.services.init.executor import Executor
from ssi.node.services.init.inittab import begin
from ssi.node.services.init.jobs import Jobs
from ssi.node.services.keepalive import executor as keepalive
from ssi.node.services.keepalive.record import keep_record
from ssi.node.services.units.manager import Manager


class InitServices:
    """Entries, units, events, keys and keepalive; ShutdownDriver waits for `executor`."""

    def __init__(
        self, cluster: Cluster, supervisor: ServiceSupervisor, console: str, ics: Ics
    ) -> None:
        self._cluster = cluster
        self._supervisor = supervisor
        self._units = Manager(cluster, self._supervisor, ics)
        self._running_units: asyncio.Task[None] | None = None
        self._jobs = Jobs(cluster, self._supervisor, console)
        self.executor = Executor(cluster, self._jobs, supervisor)
        self._keepalive = keepalive.Executor(cluster, self._supervisor)

    async def run(self) -> None:
        """Serve until cancelled; running jobs survive the cancellation."""
        cluster, jobs = self._cluster, self._jobs
        async with asyncio.TaskGroup() as group:
            group.create_task(auto_restart("inittab.ssi", lambda: begin(cluster, self._supervisor)))
            self._running_units = group.create_task(self._units.run())
            group.create_task(self.executor.run())
            group.create_task(
                auto_restart("rc.nodeup and rc.nodedown", lambda: follow_events(cluster, jobs))
            )
            group.create_task(auto_restart("ctrl-alt-del", lambda: follow_keys(cluster, jobs)))
            group.create_task(self._keepalive.run())
            group.create_task(keepalive.decide(cluster, self._supervisor.lineages))
            group.create_task(auto_restart("keepalive's record", lambda: keep_record(cluster)))

    async def close(self) -> None:
        """Stop all jobs of init and keepalive; return when the jobs have ended."""
        # A node that leaves has waited for its units: their remaining processes are killed.
        if self._running_units:
            self._running_units.cancel()
        await asyncio.gather(self.executor.close(), self._keepalive.close())

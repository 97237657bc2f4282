# SPDX-License-Identifier: GPL-2.0-or-later
"""Assembles this node's part of the cluster-wide process table, with migration and checkpoints."""

from __future__ import annotations

import asyncio
import logging

from ssi.common.nodes import find_slack
from ssi.node.base.settings import Settings
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.migration.checkpoint.restarts import Restarts
from ssi.node.migration.checkpoint.saves import Saves
from ssi.node.migration.criu.barrier import Barrier
from ssi.node.migration.files.locks import Locks
from ssi.node.migration.memory.pagers import Pagers
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.descriptors import Files
from ssi.node.migration.move.imaging import Criu
from ssi.node.migration.move.members import SetMembers
from ssi.node.migration.move.moves import Moves
from ssi.node.migration.move.pinning import Pinning
from ssi.node.migration.move.shields import Shields
from ssi.node.migration.obstacles.obstacles import Obstacles
from ssi.node.migration.tree.sharedobjects import SharedObjects
from ssi.node.objects.connections.connections import Connections
from ssi.node.objects.fifo.homes import FifoHomes
from ssi.node.objects.relay.relays import Relays
from ssi.node.process.calls.attributes import AttributeCalls
from ssi.node.process.calls.listener import Listener
from ssi.node.process.calls.pidfds import Pidfds
from ssi.node.process.calls.priorities import Priorities
from ssi.node.process.calls.remotefiles import RemoteFiles
from ssi.node.process.calls.tracers import Tracers
from ssi.node.process.files.device import Device
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.process.table.recovery import Recovered
from ssi.node.process.wiring import ProcessTable
from ssi.node.userland.launcher import Launcher

logger = logging.getLogger(__name__)

KNOWN_S = 5.0
"""How long a booting node waits for the other nodes to list its former processes."""


class ProcessSpace:
    """Creates, connects and runs the components for remote processes, migration and checkpoints."""

    def __init__(self, settings: Settings, cluster: Cluster, ics: Ics, launcher: Launcher) -> None:
        self._cluster = cluster
        self.launcher = launcher
        self.io_proxy = IoProxy(cluster, ics)
        self.device = device = Device(self.io_proxy)
        self.table = table = ProcessTable(
            cluster, ics, launcher, self.io_proxy, device, LocalKernel()
        )
        self.rpc, self.locator, self.remote_calls = table.rpc, table.locator, table.remote_calls
        self.ghosts, self.bodies = table.ghosts, table.bodies
        files = RemoteFiles(self.rpc, self.locator, device)
        table.recovery.chores[Recovered.PROCESSES].append(
            lambda: device.start(launcher, files.reopen)
        )
        self.listener = Listener(self.remote_calls.judge, self.io_proxy)
        AttributeCalls(self.remote_calls, ics)
        Priorities(self.remote_calls, self.rpc, self.locator, ics)
        Tracers(self.remote_calls, self.locator, launcher)
        self._barrier = Barrier()
        relays = Relays(self.io_proxy, self.bodies)
        self.connections = Connections(settings, cluster, self.rpc, ics)
        self.obstacles = Obstacles(self.locator, self.remote_calls, self.connections, ics)
        self.fifo_homes = FifoHomes(cluster)
        self.shared_objects = SharedObjects(self.fifo_homes, self.io_proxy, table.launcher)
        dependencies = Dependencies(
            Criu(),
            self._barrier,
            Pagers(cluster, self.locator),
            self.obstacles,
            Files(self.locator, device, relays),
            relays,
            Locks(self.rpc, ics),
            self.connections,
            device,
            self.shared_objects,
            Shields(self.locator),
        )
        self._moves = Moves(table, dependencies, ics)
        self.departures = self._moves.departures
        self.move_checks = self._moves.checks
        self.pinning = Pinning(self.remote_calls, self.locator, ics)
        self.saves = Saves(self.remote_calls, self.locator, self._moves.dumps, dependencies, ics)
        self.restarts = Restarts(self.remote_calls, self.rpc, self.locator, dependencies, ics)
        self.members = SetMembers(cluster, self.rpc, self.locator, ics)
        Pidfds(self.remote_calls, self.rpc, self.locator, device, ics)
        self._known = asyncio.Event()

    async def open(self, group: asyncio.TaskGroup) -> None:
        """Run the components until `group` ends. The root file system must be mounted.

        Returns when this node knows all processes with a PID of its range, so that programs may
        run.
        """
        group.create_task(self.launcher.run())
        group.create_task(self._run())
        if not await wait_at_most(KNOWN_S * find_slack(self._cluster.size), self._known.wait()):
            logger.warning(
                "a node does not answer, so processes whose home is this node may be running "
                "there unnoticed"
            )

    @property
    def has_newcomers(self) -> bool:
        """Whether a process is arriving here, or a command of another node is starting."""
        return bool(self._moves.arrivals.moves or any(body.is_new for body in self.bodies))

    async def _run(self) -> None:
        try:
            await self._serve()
        finally:
            self.device.close()

    async def _serve(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.io_proxy.run())
            group.create_task(self.listener.run(self.launcher))
            group.create_task(self._barrier.run())
            await self.table.recover()
            group.create_task(self.connections.leftovers.run())
            await self.table.find_former()
            self._known.set()
            group.create_task(self.table.groups.run())

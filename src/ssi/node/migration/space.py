# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's part in the one process space."""

from __future__ import annotations

import asyncio
import logging

from ssi.common.nodes import find_slack
from ssi.node.base.settings import Settings
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.view import NodeState
from ssi.node.migration.checkpoint.restarts import Restarts
from ssi.node.migration.checkpoint.saves import Saves
from ssi.node.migration.criu.barrier import Barrier
from ssi.node.migration.memory.pagers import Pagers
from ssi.node.migration.move.arrivals import Arrivals
from ssi.node.migration.move.departures import Departures
from ssi.node.migration.move.descriptors import Files
from ssi.node.migration.move.dumps import Dumps
from ssi.node.migration.move.members import Members
from ssi.node.migration.move.pinning import Pinning
from ssi.node.migration.obstacles.obstacles import Obstacles
from ssi.node.objects.connections.connections import Connections
from ssi.node.objects.relay.relays import Relays
from ssi.node.porter.porter import Porter
from ssi.node.process.attributes import Attributes
from ssi.node.process.births import Births
from ssi.node.process.bodies import Bodies
from ssi.node.process.device import Device
from ssi.node.process.family import Family
from ssi.node.process.foreign import Foreign
from ssi.node.process.ghosts import Ghosts
from ssi.node.process.groups import Groups
from ssi.node.process.held import Held
from ssi.node.process.listener import Listener
from ssi.node.process.location import Locator
from ssi.node.process.pidfds import Pidfds
from ssi.node.process.priorities import Priorities
from ssi.node.process.remotefiles import RemoteFiles
from ssi.node.process.standins import StandIns
from ssi.node.process.tracers import Tracers
from ssi.node.userland.launcher import Launcher

logger = logging.getLogger(__name__)

KNOWN_S = 5.0
"""How long a booting node waits for the other nodes to name its former processes."""


class ProcessSpace:
    """The components of the process space, wired to each other."""

    def __init__(self, settings: Settings, cluster: Cluster, ics: Ics, launcher: Launcher) -> None:
        self.rpc = Rpc(cluster, ics)
        self._cluster = cluster
        self.launcher = launcher
        stand_ins = StandIns(self.rpc, launcher)
        self.porter = Porter(cluster, ics)
        self.device = device = Device(self.porter)
        self.ghosts = Ghosts(cluster, ics, self.porter, self.rpc)
        self.bodies = Bodies(ics, self.rpc, stand_ins, self.porter)
        self._files = RemoteFiles(self.rpc, self.bodies, stand_ins, device)
        Births(self.rpc, self.bodies, device, ics)
        self._groups = Groups(self.rpc, ics, self.bodies, stand_ins)
        self.locator = Locator(cluster.node, self.ghosts, self.bodies, stand_ins, self._groups)
        self.foreign = Foreign(cluster, self.rpc, launcher, self.locator, ics)
        self.listener = Listener(self.foreign.judge, self.porter)
        Attributes(self.foreign, ics)
        Priorities(self.foreign, self.rpc, self.locator, ics)
        Tracers(self.foreign, self.locator, launcher)
        self._barrier = Barrier()
        family = Family(self.rpc, self.locator, ics)
        self._held = Held(family, launcher, ics)
        self._relays = relays = Relays(self.porter, self.bodies)
        self._pagers = pagers = Pagers(cluster, self.locator)
        self.connections = Connections(settings, cluster, self.rpc, ics)
        self._arrivals = Arrivals(
            family, device, relays, self._barrier, pagers, self.connections, ics
        )
        self.obstacles = Obstacles(self.locator, self.foreign, self.connections, ics)
        files = Files(self.locator, device, relays)
        dumps = Dumps(self._barrier, pagers)
        self.departures = Departures(
            self.foreign, family, files, dumps, self.obstacles, self.connections, ics
        )
        self.pinning = Pinning(self.foreign, self.locator, ics)
        self.saves = Saves(self.foreign, self.locator, dumps, self.obstacles, ics)
        self.restarts = Restarts(self.foreign, self.rpc, self.locator, self._barrier, ics)
        self.members = Members(cluster, self.rpc, self.locator, ics)
        Pidfds(self.foreign, self.rpc, self.locator, device, ics)
        self._known = asyncio.Event()

    async def open(self, group: asyncio.TaskGroup) -> None:
        """Take part in the process space, now that the root is mounted, until `group` ends.

        Returns when this node knows all processes with a PID of its range: now programs may run.
        """
        group.create_task(self.launcher.run())
        group.create_task(self._run())
        if not await wait_at_most(KNOWN_S * find_slack(self._cluster.size), self._known.wait()):
            logger.warning("a node does not answer: processes of this node may run there unknown")

    @property
    def has_newcomers(self) -> bool:
        """Whether a process is arriving here, or a command of another node is starting."""
        return bool(self._arrivals.moves or any(body.is_new for body in self.bodies))

    async def _run(self) -> None:
        try:
            await self._serve()
        finally:
            self.device.close()

    async def _serve(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.porter.run())
            group.create_task(self.listener.run(self.launcher))
            await self.launcher.wait_connected()
            await self.bodies.take_over(self._cluster)
            await self.device.start(self.launcher, self._files.reopen)
            self.bodies.ready.set()
            self._held.take_over()
            self._pagers.take_over()
            await self._arrivals.take_over()
            await self.porter.wait_ready()  # a process that leaves gets a ghost
            await self.departures.take_over()
            moves = self._arrivals.moves | self.departures.moves
            await self._relays.settle_others(moves)
            await self.connections.settle_others(moves)
            group.create_task(self._barrier.run())
            group.create_task(self.connections.leftovers.run())
            await self._find_former()
            self._known.set()
            group.create_task(self._groups.run())

    async def _find_former(self) -> None:
        """Ask the other nodes which processes they have from an earlier boot of this node."""
        view = (await self._cluster.wait_known()).view
        async with asyncio.TaskGroup() as group:
            # A node that is coming up has no such process, and may be waiting for this node.
            for node in view.alive - {self._cluster.node} - view.list_younger(self._cluster.node):
                if view.state_of(node) is not NodeState.COMINGUP:
                    group.create_task(self._held.hold_all(node))
                    group.create_task(self._groups.ask(node))

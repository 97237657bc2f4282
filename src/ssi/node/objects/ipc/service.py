# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's System V IPC service."""

from __future__ import annotations

from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.state import State
from ssi.node.objects.ipc.calls import Calls
from ssi.node.objects.ipc.homes import IpcHomes
from ssi.node.objects.ipc.indexes import Indexes
from ssi.node.objects.ipc.objects import IpcObjects
from ssi.node.objects.ipc.routes import PorterRoutes
from ssi.node.objects.ipc.segments import Segments
from ssi.node.objects.ipc.undoers import Undoers
from ssi.node.porter.frames import Kind
from ssi.node.porter.heirs import Heirs
from ssi.node.porter.porter import Porter
from ssi.node.porter.snapshots import Snapshots
from ssi.node.porter.takeover import Taking
from ssi.node.process.foreign import Foreign
from ssi.node.process.listener import Listener


class Ipc:
    """Connects the parts of the System V IPC service."""

    def __init__(
        self,
        cluster: Cluster,
        ics: Ics,
        rpc: Rpc,
        porter: Porter,
        taking: Taking,
        foreign: Foreign,
        listener: Listener,
    ) -> None:
        self._porter = porter
        self._routes = PorterRoutes(porter)
        homes = IpcHomes(cluster)
        heirs = Heirs(Kind.IPC, Snapshots(Kind.IPC), porter, cluster, rpc, ics)
        self._segments = Segments(cluster, homes, porter, rpc, ics)
        self._undoers = Undoers(porter, rpc, ics)
        objects = IpcObjects(homes, porter, self._segments, heirs, self._undoers, ics)
        taking.makers.append(objects.take)
        calls = Calls(homes, porter, objects, self._segments, Indexes(rpc, ics), rpc, listener)
        calls.serve(foreign.judges)

    async def run(self) -> None:
        """Take part, once the root is mounted, until cancelled."""
        await self._porter.follow_objects(self._on_change)
        self._porter.end_routes(Kind.IPC)
        self._undoers.take_over()
        await self._segments.run()

    def _on_change(self, _: State, now: State) -> None:
        self._routes.update(now.objects)
        self._segments.schedule_check()

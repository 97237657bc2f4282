# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's services for cluster-wide objects other than processes."""

from __future__ import annotations

import asyncio

from ssi.node import features, sleepers
from ssi.node.cluster import Cluster
from ssi.node.devfs.service import Devices
from ssi.node.fifo.service import Fifos
from ssi.node.futexes import Futexes
from ssi.node.ics.ics import Ics
from ssi.node.ipc.service import Ipc
from ssi.node.launcher import Launcher
from ssi.node.notices import Notices
from ssi.node.porter.taking import Taking
from ssi.node.programs import Programs
from ssi.node.queues.service import Queues
from ssi.node.space import ProcessSpace
from ssi.node.syncs import Syncs
from ssi.node.unix.service import UnixSockets


class Shared:
    """All services for cluster-wide objects."""

    def __init__(self, cluster: Cluster, ics: Ics, launcher: Launcher, space: ProcessSpace) -> None:
        devices = Devices(
            ics, launcher, space.asking, space.device, space.places.stand_ins.devices_shown
        )
        Programs(space.asking, ics, space.device)
        Syncs(space.asking, ics, space.foreign.judges)
        UnixSockets(cluster, ics, space.porter, space.asking, space.device)
        taking = Taking(cluster, space.porter)
        fifos = Fifos(cluster, ics, space.porter, space.asking, space.device)
        self._parts = [taking.run, fifos.run, devices.run]
        if features.FUTEXES:
            self._parts.append(Futexes(space.asking, ics, launcher).run)
        else:
            self._parts.append(sleepers.run)
        if features.NOTICES:
            self._parts.append(Notices(cluster, space.asking, ics).run)
        if features.IPC:
            self._parts.append(Ipc(cluster, ics, space, taking).run)
        queues = Queues(cluster, ics, launcher, space.porter, space.asking, space.device, taking)
        self._parts.append(queues.run)

    async def run(self) -> None:
        """Run all services, once the root is mounted, until cancelled."""
        async with asyncio.TaskGroup() as group:
            for part in self._parts:
                group.create_task(part())

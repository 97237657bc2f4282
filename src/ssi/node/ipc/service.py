# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's System V IPC service."""

from __future__ import annotations

import asyncio

from ssi.node.cluster import Cluster
from ssi.node.ics.ics import Ics
from ssi.node.ipc.calls import Calls
from ssi.node.ipc.homes import IpcHomes
from ssi.node.ipc.indexes import Indexes
from ssi.node.ipc.objects import Objects
from ssi.node.ipc.segments import Segments
from ssi.node.ipc.undoers import Undoers
from ssi.node.ipc.ways import Ways
from ssi.node.porter.frames import Kind
from ssi.node.porter.heirs import Heirs
from ssi.node.porter.snapshots import Snapshots
from ssi.node.porter.taking import Taking
from ssi.node.proc.sysvipc import Sysvipc
from ssi.node.space import ProcessSpace
from ssi.node.state.state import State


class Ipc:
    """Connects the parts of the System V IPC service."""

    def __init__(self, cluster: Cluster, ics: Ics, space: ProcessSpace, taking: Taking) -> None:
        self._porter = porter = space.porter
        self._ways = Ways(porter)
        homes = IpcHomes(cluster)
        heirs = Heirs(Kind.IPC, Snapshots(Kind.IPC), porter, cluster, space.asking, ics)
        self._segments = Segments(cluster, homes, porter, space.asking, ics)
        self._undoers = Undoers(porter, space.asking, ics)
        objects = Objects(homes, porter, self._segments, heirs, self._undoers, ics)
        taking.makers.append(objects.take)
        indexes = Indexes(Sysvipc(lambda: homes.others, ics))
        calls = Calls(homes, porter, objects, self._segments, indexes, space.asking, space.listener)
        calls.serve(space.foreign.judges)

    async def run(self) -> None:
        """Take part, once the root is mounted, until cancelled."""
        async with asyncio.TaskGroup() as group:
            await self._porter.follow_objects(self._hear_changes)
            self._porter.end_leads(Kind.IPC)
            self._undoers.take_over()
            group.create_task(self._segments.run())

    def _hear_changes(self, _: State, now: State) -> None:
        self._ways.tell(now.objects)
        self._segments.look_again()

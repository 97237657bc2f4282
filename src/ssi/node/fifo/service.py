# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's service for the FIFOs of the shared root."""

from __future__ import annotations

from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.fifo.ends import Ends
from ssi.node.fifo.homes import Homes
from ssi.node.fifo.pipes import Pipes
from ssi.node.ics.ics import Ics
from ssi.node.porter.porter import Porter
from ssi.node.process.device import Device
from ssi.node.state.state import State


class Fifos:
    """Connects the parts of the FIFO service."""

    def __init__(
        self, cluster: Cluster, ics: Ics, porter: Porter, asking: Asking, device: Device
    ) -> None:
        self._homes = Homes(cluster)
        self._porter = porter
        self._ends = Ends(self._homes, porter, asking, ics)
        self._pipes = Pipes(self._homes, porter, asking, ics)
        device.serve_fifos(self._ends)

    async def run(self) -> None:
        """Take part from now on."""
        await self._porter.follow_objects(self._hear_changes)
        self._homes.look_at_all()

    def _hear_changes(self, before: State, now: State) -> None:
        self._pipes.hear_changes()
        self._ends.hear_changes(before, now)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The clusterwide /proc of this node, put together."""

from __future__ import annotations

import resource

from ssi.node.base import features, fuse
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.objects.ipc import tables
from ssi.node.objects.mount import PROC, open_channel
from ssi.node.process.location import Locator
from ssi.node.services.procfs import files, system
from ssi.node.services.procfs.control import Control
from ssi.node.services.procfs.own import OwnProcesses
from ssi.node.services.procfs.rows import ListRows
from ssi.node.services.procfs.stock import StockTree
from ssi.node.services.procfs.tree import ProcTree
from ssi.node.userland.launcher import Launcher

OPEN_FILES = 3 << 16
"""Three for each process of the node."""


class Proc:
    """Shows the cluster's processes here, and this node's processes to other nodes."""

    def __init__(
        self, cluster: Cluster, ics: Ics, launcher: Launcher, locator: Locator, control: Control
    ) -> None:
        self._cluster = cluster
        self._ics = ics
        self._launcher = launcher
        self._locator = locator
        self._control = control
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
        ics.serve(
            ListRows.answered_by(OwnProcesses(locator).answer),
            files.ReadFile.answered_by(files.answer_file),
            system.ReadSystem.answered_by(system.answer_system),
            tables.ReadTable.answered_by(tables.answer_table),
        )

    async def run(self) -> None:
        """Answer for /proc until cancelled."""
        channel = await open_channel(self._launcher, PROC)
        if channel is None:
            return

        async def forget(pid: int) -> None:
            await channel.forget(fuse.pack_forget(fuse.ROOT, str(pid)))

        self._locator.on_move.append(forget)
        kind = ProcTree if features.MOUNTS else StockTree
        tree = kind(self._cluster, self._ics, self._locator, self._control, channel)
        await channel.run(tree.answer)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The clusterwide /proc of this node, put together."""

from __future__ import annotations

import resource

from ssi.node.base import features, fuse
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.objects.ipc import tables
from ssi.node.objects.ipc.tables import Sysvipc
from ssi.node.objects.mount import PROC, open_channel
from ssi.node.process.location import Locator
from ssi.node.services.procfs import files, system
from ssi.node.services.procfs.control import Control
from ssi.node.services.procfs.files import Files
from ssi.node.services.procfs.own import Own
from ssi.node.services.procfs.rows import ListRows
from ssi.node.services.procfs.stock import StockTree
from ssi.node.services.procfs.system import System
from ssi.node.services.procfs.table import Table
from ssi.node.services.procfs.tree import Tree
from ssi.node.userland.launcher import Launcher

OPEN_FILES = 1 << 17
"""Two for each process of the node."""


class Proc:
    """Shows the cluster's processes here, and this node's processes to other nodes."""

    def __init__(
        self, cluster: Cluster, ics: Ics, launcher: Launcher, locator: Locator,
        control: Control,
    ) -> None:  # fmt: skip
        self._launcher = launcher
        self._locator = locator
        self._control = control
        self._table = Table(cluster, ics)
        self._files = Files(ics)
        self._system = System(self._table, Sysvipc(lambda: self._table.others, ics), ics)
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
        ics.serve(
            ListRows.answered_by(Own(locator).answer),
            files.ReadFile.answered_by(files.answer_file),
            system.ReadSystem.answered_by(system.answer_system),
        )
        ics.serve(tables.ReadTable.answered_by(tables.answer_table))

    async def run(self) -> None:
        """Answer for /proc until cancelled."""
        channel = await open_channel(self._launcher, PROC)
        if channel is None:
            return

        async def forget(pid: int) -> None:
            await channel.forget(fuse.pack_forget(fuse.ROOT, str(pid)))

        self._locator.on_move.append(forget)
        tree = (Tree if features.MOUNTS else StockTree)(
            self._table, self._files, self._system, self._locator, self._control,
            channel.notify, restarted=channel.restarted,
        )  # fmt: skip
        await channel.run(tree.answer)

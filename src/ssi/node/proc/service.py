# SPDX-License-Identifier: GPL-2.0-or-later
"""The clusterwide /proc of this node, put together."""

from __future__ import annotations

import resource

from ssi.node import features
from ssi.node.cluster import Cluster
from ssi.node.ics.ics import Ics
from ssi.node.launcher import Launcher
from ssi.node.proc import files, fuse, system, sysvipc, table
from ssi.node.proc.control import Control
from ssi.node.proc.files import Files
from ssi.node.proc.mount import PROC, open_channel
from ssi.node.proc.own import Own
from ssi.node.proc.stock import StockTree
from ssi.node.proc.system import System
from ssi.node.proc.sysvipc import Sysvipc
from ssi.node.proc.table import Table
from ssi.node.proc.tree import Tree
from ssi.node.process.places import Places

OPEN_FILES = 1 << 17
"""Two for each process of the node."""


class Proc:
    """Shows the cluster's processes here, and this node's processes to other nodes."""

    def __init__(
        self, cluster: Cluster, ics: Ics, launcher: Launcher, places: Places,
        control: Control,
    ) -> None:  # fmt: skip
        self._launcher = launcher
        self._places = places
        self._control = control
        self._table = Table(cluster, ics)
        self._files = Files(ics)
        self._system = System(self._table, Sysvipc(lambda: self._table.others, ics), ics)
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))
        ics.serve(table.QUESTION, Own(places).answer)
        ics.serve(files.QUESTION, files.answer_file)
        ics.serve(system.QUESTION, system.answer_system)
        ics.serve(sysvipc.QUESTION, sysvipc.answer_tables)

    async def run(self) -> None:
        """Answer for /proc until cancelled."""
        channel = await open_channel(self._launcher, PROC)
        if channel is None:
            return

        async def forget(pid: int) -> None:
            await channel.forget(fuse.pack_forget(fuse.ROOT, str(pid)))

        self._places.on_move.append(forget)
        tree = (Tree if features.MOUNTS else StockTree)(
            self._table, self._files, self._system, self._places, self._control,
            channel.notify, restarted=channel.restarted,
        )  # fmt: skip
        await channel.run(tree.answer)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the owner node of a System V IPC object, and claims this node's range of identifiers."""

from __future__ import annotations

import zlib
from pathlib import Path

from ssi.common import uapi
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.objects import Home, Table
from ssi.node.ioproxy.homes import Homes

RANGE = Path("/proc/sys/kernel/ipc_range")
"""image/kernel/patches/ipc-range.patch"""

BOOTS = 8
"""The number of ranges for each node. Each boot uses one of them, from `node * BOOTS` upwards."""


def key_name(kind: int, key: int) -> str:
    """Return a key's name in the replicated state."""
    return f"{kind}-{key & 0xFFFFFFFF:08x}"


def object_name(kind: int, identifier: int) -> str:
    """Return an object's name in the replicated state."""
    return f"{kind}-{identifier}"


def range_of(identifier: int) -> int:
    """Return the range of an identifier."""
    return identifier >> uapi.IPC_RANGE_SHIFT & (uapi.IPC_RANGES - 1)


def claim_range(cluster: Cluster) -> None:
    """Give this kernel a range of identifiers that no existing object in the cluster uses."""
    if not RANGE.exists():
        return  # a stock kernel: the filter refuses these calls
    own = int(RANGE.read_text())
    ranges = Homes(cluster, Table.RANGE)
    if not own:
        used = {int(name) for name in ranges.all}
        moved = Homes(cluster, Table.MOVED).all
        used |= {range_of(int(name.partition("-")[2])) for name in moved}
        first = zlib.crc32(cluster.boot.encode())
        lives = [cluster.node * BOOTS + (first + n) % BOOTS for n in range(BOOTS)]
        own = next((life for life in lives if life not in used), lives[0])
        RANGE.write_text(f"{own}\n")
    ranges.propose_claim(str(own))


class IpcHomes(Homes):
    """The owner nodes of IPC objects: by name for a recreated object, by range for all others."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster, Table.MOVED)
        self.keys = Homes(cluster, Table.KEY)
        self._ranges = Homes(cluster, Table.RANGE)

    def home_of(self, kind: int, identifier: int) -> Home | None:
        """Return where an object is or was, None if there is none."""
        moved = self.all.get(object_name(kind, identifier))
        return moved or self._ranges.all.get(str(range_of(identifier)))

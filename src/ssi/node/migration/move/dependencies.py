# SPDX-License-Identifier: GPL-2.0-or-later
"""The dependencies of the migration code, other than the process table."""

from __future__ import annotations

from ssi.common.wire import Value
from ssi.node.migration.criu.barrier import Barrier
from ssi.node.migration.files.locks import Locks
from ssi.node.migration.memory.pagers import Pagers
from ssi.node.migration.move.descriptors import Files
from ssi.node.migration.move.imaging import Criu
from ssi.node.migration.move.shields import Shields
from ssi.node.migration.obstacles.obstacles import Obstacles
from ssi.node.migration.tree.sharedobjects import SharedObjects
from ssi.node.objects.connections.connections import Connections
from ssi.node.objects.relay.relays import Relays
from ssi.node.process.files.device import Device


class Dependencies(Value):
    """CRIU, and the components that transfer memory, descriptors, locks and connections."""

    criu: Criu
    barrier: Barrier
    pagers: Pagers
    obstacles: Obstacles
    files: Files
    relays: Relays
    locks: Locks
    connections: Connections
    device: Device
    shared_objects: SharedObjects
    shields: Shields

# SPDX-License-Identifier: GPL-2.0-or-later
"""While corosync waits for a silent node, ssid reports to the host which nodes it still hears.

A corosync that misses the token multicasts a join about ten times a second, and so does each
corosync that hears a join. No library reports that state, so a thread watches corosync's counter of
joins, and then listens to the joins. The host, or a machine's warden, decides.
"""

from __future__ import annotations

import contextlib
import ctypes
import socket
import time
from collections.abc import Callable, Collection

from ssi.common import totem
from ssi.common.addresses import MULTICAST, node_address
from ssi.common.silence import LISTEN_S
from ssi.node.base.smallfiles import is_readable
from ssi.node.cluster.quorum import Connection, CorosyncError

POLL_S = 1.0
CMAP_MAP_STATS = 1
SO_RCVBUFFORCE = 33
BUFFER_BYTES = 2 << 20
"""Each join is charged with a whole frame's buffer, so the default holds only a few joins."""
JOIN_BYTES = 2048

Report = Callable[[set[int], set[int]], object]
"""Called with the nodes that are heard, and the nodes that those have given up."""


class Counters(Connection):
    """corosync's statistics."""

    def __init__(self) -> None:
        super().__init__("cmap", 4, CMAP_MAP_STATS, opener="initialize_map")

    def count_joins(self) -> int:
        """Return how many joins this node has sent; raise CorosyncError when corosync is gone."""
        count = ctypes.c_uint64()
        while not self.is_taken("get_uint64", b"stats.srp.memb_join_tx", ctypes.byref(count)):
            time.sleep(LISTEN_S)
        return count.value


def send_leave(node: int, ring: int, gone: Collection[int]) -> None:
    """Have this node's corosync form a ring without `gone`. The leave may be lost."""
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as sender:
        leave = totem.render_leave(node, ring, gone)
        sender.sendto(leave, socket.MSG_DONTWAIT, (node_address(node), totem.PORT))


def _listen(joins: socket.socket) -> dict[int, bytes]:
    """Return each sender's last join within LISTEN_S."""
    heard = {}
    end = time.monotonic() + LISTEN_S
    while (left_s := end - time.monotonic()) > 0 and is_readable(joins.fileno(), left_s):
        if sender := totem.find_joiner(packet := joins.recv(JOIN_BYTES)):
            heard[sender] = packet
    return heard


def _follow(counters: Counters, report: Report) -> None:
    """Report the nodes that are heard whenever this node sends joins; return when no node does.

    A node that hears all others sends a join only once per token timeout. Those reports show that
    the node does not hang, when another node sends joins and hears nothing.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as joins:
        joins.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        joins.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
        joins.bind((MULTICAST, totem.PORT))
        while True:
            sent = counters.count_joins()
            heard = _listen(joins)
            if counters.count_joins() != sent:
                failed = {node for join in heard.values() for node in totem.list_failed(join)}
                report(set(heard), failed)
            elif not heard:
                return


def watch(counters: Counters, report: Report) -> None:
    """Call `report` twice a second while corosync looks for a ring; return when corosync ends."""
    with contextlib.suppress(CorosyncError):
        sent = counters.count_joins()
        while True:
            time.sleep(POLL_S)
            if counters.count_joins() != sent:
                _follow(counters, report)
                sent = counters.count_joins()

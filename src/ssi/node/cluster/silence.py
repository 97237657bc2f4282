# SPDX-License-Identifier: GPL-2.0-or-later
"""While corosync waits for a silent node, reports to the arbiter which nodes it still hears.

A corosync that misses the token multicasts a join about ten times a second, and so does each
corosync that hears a join. corosync then wakes a thread (gather-socket.patch), which listens to the
joins. The supervisor or the fencing daemon decides what to do.
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable, Collection
from pathlib import Path

from ssi.common import totem
from ssi.common.addresses import MULTICAST, node_address
from ssi.common.silence import LISTEN_S
from ssi.node.base.smallfiles import is_readable

SO_RCVBUFFORCE = 33
BUFFER_BYTES = 4 << 20
"""Each join is charged with a whole frame's buffer, so the default holds only a few joins."""
JOIN_BYTES = 2048
HEARD_PAUSES = 3
"""A node counts as heard for this many of the pauses between its joins."""

Report = Callable[[set[int], set[int]], object]
"""Called with the nodes that are heard, and the nodes that those have dropped."""


def _has_sent(sent: socket.socket) -> bool:
    """Return whether this node has sent a join since the last call."""
    found = False
    with contextlib.suppress(BlockingIOError):
        while sent.recv(1, socket.MSG_DONTWAIT):
            found = True
    return found


def send_leave(node: int, ring: int, gone: Collection[int]) -> None:
    """Have this node's corosync form a ring without `gone`. The leave may be lost."""
    # Any error counts as a lost packet.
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


def _follow(sent: socket.socket, report: Report) -> None:
    """Report the nodes that are heard whenever this node sends joins; return when no node does.

    A node that hears all others sends a join only once per token timeout. Those reports show that
    the node does not hang, when another node sends joins and hears nothing.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as joins:
        joins.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        joins.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
        joins.bind((MULTICAST, totem.PORT))
        windows: list[dict[int, bytes]] = []
        while True:
            windows.append(_listen(joins))
            heard = {node: join for window in windows for node, join in window.items()}
            # In a large ring, one window is too short to hear each node.
            pause_s = max(map(totem.find_pause_s, heard.values()), default=0)
            earlier = int(HEARD_PAUSES * pause_s / LISTEN_S)
            if not _has_sent(sent):
                if not heard:
                    return
            elif len(windows) > earlier:
                failed = {node for join in heard.values() for node in totem.list_failed(join)}
                report(set(heard), failed)
            del windows[: max(0, len(windows) - earlier)]


def watch(report: Report) -> None:
    """Call `report` twice a second while corosync looks for a ring; never returns."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sent:
        Path(totem.GATHER_SOCKET).unlink(missing_ok=True)
        sent.bind(totem.GATHER_SOCKET)
        while True:
            sent.recv(1)
            time.sleep(LISTEN_S)  # most rings form sooner
            _has_sent(sent)
            _follow(sent, report)

# SPDX-License-Identifier: GPL-2.0-or-later
"""File-change notices between nodes: inotify reports other nodes' changes to files of the root.

The kernel (image/kernel/patches/fsnotify-elsewhere.patch) tells which inodes processes of this node
watch, and events for nodes that watch them. This daemon carries both to the other nodes and reads
neither. The kernel keeps all records until the other nodes have them: if a daemon is killed in
between, the kernel tells the next daemon again.
"""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import fcntl
import logging
import os
import struct
import time
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.cluster import Cluster
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.rootfiles import open_root
from ssi.node.state.state import State
from ssi.node.state.view import ALIVE, NodeState, View
from ssi.node.tasks import Tasks

logger = logging.getLogger(__name__)

DEVICE = Path("/dev/notices")
LARGEST = 64 * 1024
LATELY_S = 60.0

_OF, _DONE, _AGAIN, _FORGET, _MISSED = 0x4E01, 0x40184E02, 0x4E03, 0x4E04, 0x4E05
_HEAD = struct.Struct("=QIIiI")
_LAST = 2**63 - 1


class _Kind(enum.IntEnum):
    WATCHES = 0
    """Inodes that processes of the sender watch: all other nodes must know them."""
    EVENTS = 1
    """Actions of the sender's processes on files that the receiver watches."""


@dataclasses.dataclass(frozen=True, slots=True)
class _Records:
    """As struct notices_head of the patch, and the records behind it."""

    number: int
    kind: _Kind
    node: int
    """The receiver of events."""
    data: bytes


class Notices:
    """The notices that this node sends and receives."""

    def __init__(self, cluster: Cluster, asking: Asking, ics: Ics) -> None:
        self._cluster = cluster
        self._asking = asking
        self._fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        self._tasks = Tasks()
        self._mounted = asyncio.Event()
        self._taken: dict[int, int] = {}
        """The number of the last events from each node: a request may arrive twice."""
        ics.serve("notices", self._answer)
        ics.serve("notices-missed", self._answer_missed)

    async def run(self) -> None:
        """Carry notices, once the root is mounted, until cancelled."""
        with open_root() as root:
            fcntl.ioctl(self._fd, _OF, root)
        self._mounted.set()
        state = await self._cluster.wait_known()
        for node in set(range(1, MAX_NODE + 1)) - state.view.alive:
            fcntl.ioctl(self._fd, _FORGET, node)
        self._hear_change(_before_daemon(state), state)
        self._cluster.on_change.append(self._hear_change)
        asyncio.get_running_loop().add_reader(self._fd, self._read)
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            # The node leaves. ssid still reports the changes of its last processes, but no process
            # here watches any more, and an open root could not be unmounted.
            self._mounted.clear()

    # -- local changes -----------------------------------------------------------------------------

    def _read(self) -> None:
        # The kernel gives the next records for a node when the previous records are done.
        try:
            read = os.read(self._fd, LARGEST)
        except BlockingIOError:
            return
        number, kind, node, _, _ = _HEAD.unpack_from(read)
        self._tasks.spawn(self._send(_Records(number, _Kind(kind), node, read[_HEAD.size :])))

    async def _send(self, records: _Records) -> None:
        nodes = self._asking.others if records.kind is _Kind.WATCHES else [records.node]
        data = wire.put_bytes(records.data)
        body = {"kind": records.kind.value, "number": records.number, "data": data}
        # A node's error does not leave the records pending, or later records would never go out.
        await self._asking.ask_all(nodes, "notices", body)
        done = _HEAD.pack(records.number, records.kind, records.node, -1, 0)
        fcntl.ioctl(self._fd, _DONE, done)

    # -- changes on other nodes --------------------------------------------------------------------

    async def _answer(self, call: Call) -> Message:
        kind = _Kind(wire.get_int(call.body, "kind", 0, len(_Kind) - 1))
        number = wire.get_int(call.body, "number", 1, _LAST)
        data = wire.get_bytes(call.body, "data")
        if kind is _Kind.WATCHES:
            self._write(call.node, kind, -1, data)
        elif number > self._taken.get(call.node, 0):
            await self._mounted.wait()
            self._taken[call.node] = number
            await asyncio.to_thread(self._write_events, call.node, data)
        return {}

    async def _answer_missed(self, _: Call) -> Message:
        """Give the watchers here IN_Q_OVERFLOW: one of them has missed events during its move."""
        await self._tell_missed()
        return {}

    def _write_events(self, node: int, data: bytes) -> None:
        with open_root() as root:
            self._write(node, _Kind.EVENTS, root, data)

    def _write(self, node: int, kind: _Kind, root: int, data: bytes) -> None:
        try:
            os.write(self._fd, _HEAD.pack(0, kind, node, root, 0) + data)
        except OSError as error:
            raise SsiError(f"{DEVICE}: {error}") from error

    def _hear_change(self, before: State, now: State) -> None:
        """Forget the watches of dead nodes, and send this node's watches to new nodes."""
        if before.view is now.view:
            return
        lives = {(node, now.view.boot_of(node)) for node in now.view.alive}
        lived = {(node, before.view.boot_of(node)) for node in before.view.alive}
        for node, _ in lived - lives:
            fcntl.ioctl(self._fd, _FORGET, node)
            self._taken.pop(node, None)
        if lives - lived:
            fcntl.ioctl(self._fd, _AGAIN)
        if any(before.view.state_of(node) is not NodeState.GOINGDOWN for node, _ in lived - lives):
            # A node that crashed may not have reported its last changes.
            self._tasks.spawn(self._tell_missed())

    async def _tell_missed(self) -> None:
        await self._mounted.wait()
        await asyncio.to_thread(self._write_missed)

    def _write_missed(self) -> None:
        with open_root() as root:
            fcntl.ioctl(self._fd, _MISSED, root)


def _before_daemon(state: State) -> State:
    """Return a state before `state` in which nodes that have died lately were alive.

    These nodes may have died while this node had no daemon.
    """
    nodes = {
        node: dataclasses.replace(known, state=NodeState.UP)
        for node, known in state.view.nodes.items()
        if known.state not in ALIVE and known.since > time.time() - LATELY_S
    }
    return dataclasses.replace(State(), view=View(nodes=nodes))

# SPDX-License-Identifier: GPL-2.0-or-later
"""Forwards file events, so that inotify reports other nodes' changes to the root file system.

The kernel (image/kernel/patches/fsnotify-elsewhere.patch) reports which inodes local processes
watch, and the events that other nodes watch for. ssid carries both to the other nodes without
interpreting them. The kernel keeps each record until it has arrived, and reports it again to a
restarted ssid.
"""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import fcntl
import os
import time
from pathlib import Path
from typing import Annotated

from ssi.common import uapi
from ssi.common.errors import SsiError
from ssi.common.nodes import MAX_NODE
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import ALIVE, NodeState, View
from ssi.node.userland.rootfiles import open_root

DEVICE = Path("/dev/notices")
LATELY_S = 60.0


class _Kind(enum.IntEnum):
    """The kind of the records in a batch."""

    WATCHES = uapi.NOTICES_WATCHES
    """Inodes that processes of the sender watch: all other nodes must know them."""
    EVENTS = uapi.NOTICES_EVENTS
    """Actions of the sender's processes on files that the receiver watches."""


class _Records(Request[None], kind="notices"):
    """A batch of watches or events: the fields of a struct ssi_notices_head, and its records."""

    number: Annotated[int, range(1, 2**63)]
    kind: _Kind
    data: bytes


class NoticesMissed(Request[None], kind="notices-missed"):
    """Sends IN_Q_OVERFLOW to a node's watchers, as one of them missed events while migrating."""


class Notices:
    """Carries watches and file events between this node's kernel and the other nodes."""

    def __init__(self, cluster: Cluster, rpc: Rpc, ics: Ics) -> None:
        self._cluster = cluster
        self._rpc = rpc
        self._fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        self._tasks = Tasks()
        self._mounted = asyncio.Event()
        self._taken: dict[int, int] = {}
        """The number of the last events from each node: a request may arrive twice."""
        ics.serve(
            _Records.answered_by(self._answer), NoticesMissed.answered_by(self._answer_missed)
        )

    async def run(self) -> None:
        """Forward file events until cancelled. The root file system must be mounted."""
        self._control_root(uapi.NOTICES_OF)
        self._mounted.set()
        state = await self._cluster.wait_known()
        for node in set(range(1, MAX_NODE + 1)) - state.view.alive:
            fcntl.ioctl(self._fd, uapi.NOTICES_FORGET, node)
        self._on_change(_before_daemon(state), state)
        self._cluster.on_change.append(self._on_change)
        asyncio.get_running_loop().add_reader(self._fd, self._read)
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            # The node leaves. ssid still reports the changes of its last processes, but no process
            # here watches any more, and an open descriptor would keep the root file system busy.
            self._mounted.clear()

    # -- local changes -----------------------------------------------------------------------------

    def _read(self) -> None:
        # The kernel gives the next records for a node when the previous records are done.
        try:
            read = os.read(self._fd, uapi.NOTICES_LARGEST)
        except BlockingIOError:
            return
        number, kind, node, _, _ = uapi.notices_head.unpack_from(read)
        self._tasks.spawn(
            self._send(_Records(number, _Kind(kind), read[uapi.notices_head.size :]), node)
        )

    async def _send(self, records: _Records, receiver: int) -> None:
        nodes = self._rpc.others if records.kind is _Kind.WATCHES else [receiver]
        # A node's error does not leave the records pending, or later records would never go out.
        await self._rpc.ask_all(nodes, records)
        done = uapi.notices_head.pack(records.number, records.kind, receiver, -1, 0)
        fcntl.ioctl(self._fd, uapi.NOTICES_DONE, done)

    # -- changes on other nodes --------------------------------------------------------------------

    async def _answer(self, records: _Records, call: Call) -> None:
        if records.kind is _Kind.WATCHES:
            self._write(call.node, records.kind, -1, records.data)
        elif records.number > self._taken.get(call.node, 0):
            await self._mounted.wait()
            self._taken[call.node] = records.number
            await asyncio.to_thread(self._write_events, call.node, records.data)

    async def _answer_missed(self, _request: NoticesMissed, _call: Call) -> None:
        await self._report_missed()

    def _write_events(self, node: int, data: bytes) -> None:
        with open_root() as root:
            self._write(node, _Kind.EVENTS, root, data)

    def _write(self, node: int, kind: _Kind, root: int, data: bytes) -> None:
        try:
            os.write(self._fd, uapi.notices_head.pack(0, kind, node, root, 0) + data)
        except OSError as error:
            raise SsiError(f"{DEVICE}: {error}") from error

    def _on_change(self, before: State, now: State) -> None:
        """Forget the watches of dead nodes, and send this node's watches to new nodes."""
        if before.view is now.view:
            return
        lives = {(node, now.view.boot_of(node)) for node in now.view.alive}
        lived = {(node, before.view.boot_of(node)) for node in before.view.alive}
        for node, _ in lived - lives:
            fcntl.ioctl(self._fd, uapi.NOTICES_FORGET, node)
            self._taken.pop(node, None)
        if lives - lived:
            fcntl.ioctl(self._fd, uapi.NOTICES_AGAIN)
        if any(before.view.state_of(node) is not NodeState.GOINGDOWN for node, _ in lived - lives):
            # A node that crashed may not have reported its last changes.
            self._tasks.spawn(self._report_missed())

    async def _report_missed(self) -> None:
        await self._mounted.wait()
        await asyncio.to_thread(self._control_root, uapi.NOTICES_MISSED)

    def _control_root(self, command: int) -> None:
        with open_root() as root:
            fcntl.ioctl(self._fd, command, root)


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

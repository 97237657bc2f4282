# SPDX-License-Identifier: GPL-2.0-or-later
"""Forwards wakes of futexes in files on the root file system to the other nodes.

A semaphore or mutex that processes share is a word in a mapped file, and is the same on all nodes.
However, FUTEX_WAKE finds only the waiters in its own kernel. The kernel therefore reports each wake
that woke fewer waiters than requested (image/kernel/patches/futex-elsewhere.patch). It keeps the
report until all other nodes have repeated the wake, so a restarted ssid receives it again.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fcntl
import logging
import os
import struct
from pathlib import Path
from typing import Annotated

from ssi.common import uapi
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.userland.launcher import Launcher
from ssi.node.userland.rootfiles import open_name, open_root, read_name

logger = logging.getLogger(__name__)

DEVICE = Path("/dev/futexes")
KEY = "futexes"
MOST_AT_ONCE = 16

_NUMBER = struct.Struct("=Q")


class WakeFutex(Request[None], kind="futex-wake"):
    """Wakes at most `count` waiters of the futex at `offset` in a file on the root file system."""

    name: str
    offset: Annotated[int, range(2**63)]
    count: Annotated[int, range(2**31)]
    bitset: Annotated[int, range(1, 2**32)]


class Futexes:
    """Sends this kernel's futex wakes to the other nodes, and repeats theirs here."""

    def __init__(self, rpc: Rpc, ics: Ics, launcher: Launcher) -> None:
        self._rpc = rpc
        self._launcher = launcher
        self._fd = -1
        self._tasks = Tasks()
        self._pending = 0
        self._ready = asyncio.Event()
        ics.serve(WakeFutex.answered_by(self._answer_wake))

    async def run(self) -> None:
        """Pass wakes on, until cancelled."""
        await self._launcher.wait_connected()
        fd = self._launcher.kept.pop(KEY, None)
        if fd is None:
            fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
            self._launcher.keep(KEY, fd)
        await asyncio.to_thread(_listen, fd)
        self._fd = fd
        self._ready.set()
        asyncio.get_running_loop().add_reader(fd, self._read)
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            asyncio.get_running_loop().remove_reader(fd)

    def _read(self) -> None:
        if self._pending >= MOST_AT_ONCE:
            # The kernel merges the wakes that arrive meanwhile.
            asyncio.get_running_loop().remove_reader(self._fd)
            return
        with contextlib.suppress(BlockingIOError):
            report = os.read(self._fd, uapi.futexes_report.size)
            self._pending += 1
            self._tasks.spawn(self._pass_on(report))

    async def _pass_on(self, report: bytes) -> None:
        number, offset, count, bitset, handle = uapi.futexes_report.unpack(report)
        request = WakeFutex(read_name(handle), offset, count, bitset)
        try:
            # A node's error does not leave the wake pending, or the kernel would keep it for ever.
            await self._rpc.ask_all(self._rpc.others, request)
            fcntl.ioctl(self._fd, uapi.FUTEXES_DONE, _NUMBER.pack(number))
        finally:
            self._pending -= 1
            asyncio.get_running_loop().add_reader(self._fd, self._read)

    async def _answer_wake(self, request: WakeFutex, _: Call) -> None:
        await self._ready.wait()
        await asyncio.to_thread(self._wake, request)

    def _wake(self, request: WakeFutex) -> None:
        try:
            with open_name(request.name) as file:
                packed = uapi.futexes_wake.pack(
                    request.offset, file, request.count, request.bitset, 0
                )
                fcntl.ioctl(self._fd, uapi.FUTEXES_WAKE, packed)
        except OSError as error:
            # The file may be gone, and then its waiters are gone too.
            if error.errno != errno.ESTALE:
                logger.warning("cannot wake a futex of %s: %s", request.name, error)


def _listen(device: int) -> None:
    with open_root() as root:
        fcntl.ioctl(device, uapi.FUTEXES_OF, root)

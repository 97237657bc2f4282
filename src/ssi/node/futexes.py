# SPDX-License-Identifier: GPL-2.0-or-later
"""Futexes in files of the root: a wake reaches waiters on other nodes as well.

Semaphores and mutexes that processes share are words of a mapped file, and the same on all nodes;
but FUTEX_WAKE finds only waiters in its own kernel. The kernel reports each wake that woke fewer
waiters than requested (image/kernel/patches/futex-elsewhere.patch). The kernel forgets the wake
when all other nodes have repeated it: if ssid is killed before, the next ssid gets the report.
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

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.launcher import Launcher
from ssi.node.rootfiles import open_name, open_root, read_name
from ssi.node.tasks import Tasks

logger = logging.getLogger(__name__)

DEVICE = Path("/dev/futexes")
KEY = "futexes"
MOST_AT_ONCE = 16

_OF, _DONE, _WAKE = 0x4601, 0x40084602, 0x40184603
_TOLD = struct.Struct("=QQII40s")
_NUMBER = struct.Struct("=Q")
_HERE = struct.Struct("=QiIII")

_LARGEST = 2**63 - 1
_MASK = 2**32 - 1


class Futexes:
    """This node's part in futex wakes across nodes."""

    def __init__(self, asking: Asking, ics: Ics, launcher: Launcher) -> None:
        self._asking = asking
        self._launcher = launcher
        self._fd = -1
        self._tasks = Tasks()
        self._under_way = 0
        self._ready = asyncio.Event()
        ics.serve("futex-wake", self._answer_wake)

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
        if self._under_way >= MOST_AT_ONCE:
            # The kernel merges the wakes that arrive meanwhile.
            asyncio.get_running_loop().remove_reader(self._fd)
            return
        with contextlib.suppress(BlockingIOError):
            told = os.read(self._fd, _TOLD.size)
            self._under_way += 1
            self._tasks.spawn(self._pass_on(told))

    async def _pass_on(self, told: bytes) -> None:
        number, place, count, bitset, handle = _TOLD.unpack(told)
        words = {"name": read_name(handle), "place": place, "count": count, "bitset": bitset}
        try:
            # A node's error does not leave the wake pending, or the kernel would keep it for ever.
            await self._asking.ask_all(self._asking.others, "futex-wake", words)
            fcntl.ioctl(self._fd, _DONE, _NUMBER.pack(number))
        finally:
            self._under_way -= 1
            asyncio.get_running_loop().add_reader(self._fd, self._read)

    async def _answer_wake(self, call: Call) -> Message:
        name = wire.get_text(call.body, "name")
        place = wire.get_int(call.body, "place", 0, _LARGEST)
        count = wire.get_int(call.body, "count", 0, _MASK >> 1)
        bitset = wire.get_int(call.body, "bitset", 1, _MASK)
        await self._ready.wait()
        await asyncio.to_thread(self._wake, name, place, count, bitset)
        return {}

    def _wake(self, name: str, place: int, count: int, bitset: int) -> None:
        try:
            with open_name(name) as file:
                fcntl.ioctl(self._fd, _WAKE, _HERE.pack(place, file, count, bitset, 0))
        except OSError as error:
            # The file may be gone, and then its waiters are gone too.
            if error.errno != errno.ESTALE:
                logger.warning("a futex of %s: %s", name, error)


def _listen(device: int) -> None:
    with open_root() as root:
        fcntl.ioctl(device, _OF, root)

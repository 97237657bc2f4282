# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts the I/O proxy if it is not running yet, and maintains ssid's socket to it."""

from __future__ import annotations

import asyncio
import collections
import logging
import os
import socket
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from ssi.common.changes import Changes
from ssi.node.base.passing import receive_packet
from ssi.node.base.processes import reap, start_process
from ssi.node.base.waiting import wait_until
from ssi.node.ioproxy.frames import MOST_DATA, SIZE
from ssi.node.userland.root import SYSROOT, USERLAND

logger = logging.getLogger(__name__)

PROGRAM = SYSROOT / "usr/lib/ssi/porter"
PROCESS_NAMES = (PROGRAM.name, "ssi-worker", "ssi-holder")
"""The I/O proxy, and those of its children that may outlive it (native/ioproxy/records.c)."""
SOCKET = Path("/run/ssi/porter.sock")

CONNECT_S = 60.0
AGAIN_S = 0.5


class IoProxyProgram:
    """Keeps the I/O proxy running, and exchanges packets with it."""

    def __init__(
        self, on_packet: Callable[[bytes, Sequence[int]], None], on_lost: Callable[[], None]
    ) -> None:
        """`on_packet` owns each packet's descriptors; `on_lost` is called if the process exits."""
        self._on_packet = on_packet
        self._on_lost = on_lost
        self._socket: socket.socket | None = None
        self._started: int | None = None
        self._changes = Changes()
        self._queue: collections.deque[tuple[bytes, Sequence[int]]] = collections.deque()

    async def run(self) -> None:
        """Keep the I/O proxy running and connected, until cancelled."""
        while True:
            await self._connect()
            await self._changes.wait_for(lambda: self._socket is None)
            logger.error("the I/O proxy (%s) has exited", PROGRAM.name)
            await asyncio.sleep(AGAIN_S)

    async def _connect(self) -> None:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_CLOEXEC)
        path = os.fspath(SOCKET)
        if connection.connect_ex(path):
            if self._started:
                reap(self._started)
            self._started = start_process([str(PROGRAM), path, str(SYSROOT), str(USERLAND)])
            if not await wait_until(lambda: not connection.connect_ex(path), timeout_s=CONNECT_S):
                logger.error("%s does not answer; see /run/ssi/daemons.log", PROGRAM)
                connection.close()
                return
        connection.setblocking(False)
        self._socket = connection
        asyncio.get_running_loop().add_reader(connection, self._read)

    def send(self, packet: bytes, fds: Sequence[int] = ()) -> None:
        """Queue a packet; close the descriptors once the packet is sent."""
        if self._socket:
            self._queue.append((packet, fds))
            self._flush()
        else:
            close_all(fds)

    def _flush(self) -> None:
        """Send packets without blocking: the I/O proxy may be waiting for ssid to read."""
        assert self._socket
        loop = asyncio.get_running_loop()
        while self._queue:
            packet, fds = self._queue[0]
            try:
                socket.send_fds(self._socket, [packet], fds)
            except BlockingIOError:
                loop.add_writer(self._socket, self._flush)
                return
            except ConnectionError:
                # `_read` detects the error too, and clears the queue.
                break
            self._queue.popleft()
            close_all(fds)
        loop.remove_writer(self._socket)

    def _read(self) -> None:
        assert self._socket
        try:
            packet, fds = receive_packet(self._socket, SIZE + MOST_DATA)
        except BlockingIOError:
            return
        except ConnectionError:
            packet, fds = b"", []
        if packet:
            self._on_packet(packet, fds)
        else:
            self._lose()

    def _lose(self) -> None:
        assert self._socket
        asyncio.get_running_loop().remove_reader(self._socket)
        asyncio.get_running_loop().remove_writer(self._socket)
        self._socket.close()
        self._socket = None
        for _, fds in self._queue:
            close_all(fds)
        self._queue.clear()
        self._on_lost()
        self._changes.notify()


def close_all(fds: Iterable[int]) -> None:
    """Close descriptors."""
    for fd in fds:
        os.close(fd)

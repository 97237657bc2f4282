# SPDX-License-Identifier: GPL-2.0-or-later
"""A device that keeps packets until they are let go: then they come in again, and go their way."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import socket
import struct

from ssi.node.waiting import by_own_thread

DEVICE = "ssi-kept"
ROOM = 5000
"""Packets that it keeps; their senders repeat the others."""

_TUN = "/dev/net/tun"
_SET_DEVICE, _SET_PERSISTENT = 0x400454CA, 0x400454CB
_TUN_WITHOUT_HEAD = 0x1001
_SET_FLAGS, _SET_MTU, _SET_ROOM = 0x8914, 0x8922, 0x8943
_UP_AND_RUNS = 0x41
_NAME = struct.Struct("16sH22x")
_NUMBER = struct.Struct("16si20x")
_MTU = 65535
_MOST = 1 << 17


class Keep:
    """What is kept."""

    def __init__(self) -> None:
        self._file = -1
        self._letting_go = asyncio.Lock()

    def open(self) -> None:
        """Keep what comes from now on; raises OSError.

        Without this daemon the device loses packets, but it stays: no others get them.
        """
        if self._file >= 0:
            return
        file = os.open(_TUN, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
        name = DEVICE.encode()
        try:
            fcntl.ioctl(file, _SET_DEVICE, _NAME.pack(name, _TUN_WITHOUT_HEAD))
            fcntl.ioctl(file, _SET_PERSISTENT, 1)
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as line:
                fcntl.ioctl(line, _SET_ROOM, _NUMBER.pack(name, ROOM))
                fcntl.ioctl(line, _SET_MTU, _NUMBER.pack(name, _MTU))
                fcntl.ioctl(line, _SET_FLAGS, _NAME.pack(name, _UP_AND_RUNS))
        except OSError:
            os.close(file)
            raise
        self._file = file

    async def let_go(self) -> None:
        """Have all that is kept come in again: what is still to be kept comes back here."""
        async with self._letting_go:
            if self._file >= 0:
                await by_own_thread(self._let_go)

    def _let_go(self) -> None:
        kept = []
        with contextlib.suppress(BlockingIOError):
            while True:
                kept.append(os.read(self._file, _MOST))
        for packet in kept:
            with contextlib.suppress(OSError):  # as if the network had lost it
                os.write(self._file, packet)

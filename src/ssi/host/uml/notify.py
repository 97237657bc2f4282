# SPDX-License-Identifier: GPL-2.0-or-later
"""Receives the mconsole notifications of a UML kernel, such as panics and hangs."""

from __future__ import annotations

import asyncio
import enum
import socket
import struct
from collections.abc import Callable
from pathlib import Path

from ssi.common.wire import Value

MCONSOLE_MAGIC = 0xCAFEBABE
HEADER = struct.Struct("=IIiI")
"""arch/um/drivers/mconsole.h: magic, version, type, length of the data."""


class NotificationKind(enum.IntEnum):
    """Types of notification, as in mconsole.h."""

    SOCKET = 0
    PANIC = 1
    HANG = 2
    USER = 3


class Notification(Value):
    """The type and text of one notification."""

    kind: NotificationKind
    text: str

    @property
    def is_fatal(self) -> bool:
        """Whether the kernel has panicked or hung."""
        return self.kind in {NotificationKind.PANIC, NotificationKind.HANG}


def parse_notification(datagram: bytes) -> Notification | None:
    """Return the notification in `datagram`, None for an invalid datagram."""
    if len(datagram) < HEADER.size:
        return None
    magic, _, kind, length = HEADER.unpack_from(datagram)
    if magic != MCONSOLE_MAGIC or kind not in {member.value for member in NotificationKind}:
        return None
    data = datagram[HEADER.size : HEADER.size + min(length, 512)]
    return Notification(NotificationKind(kind), data.rstrip(b"\0\n").decode(errors="replace"))


class NotifySocket:
    """The socket to which a node's kernel sends its notifications."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.on_notification: Callable[[Notification], None] = lambda _: None
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        path.unlink(missing_ok=True)
        self._socket.bind(str(path))
        asyncio.get_running_loop().add_reader(self._socket, self._read)

    def _read(self) -> None:
        try:
            notification = parse_notification(self._socket.recv(1024))
        except BlockingIOError:
            return
        if notification:
            self.on_notification(notification)

    def close(self) -> None:
        """Close the socket and remove its file."""
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()
        self.path.unlink(missing_ok=True)

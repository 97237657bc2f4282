# SPDX-License-Identifier: GPL-2.0-or-later
"""The format of the names of Unix sockets on the root file system, as their peers see them.

See image/kernel/patches/unix-elsewhere.patch.
"""

from __future__ import annotations

from typing import Annotated

from ssi.common import uapi, wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message, Record

MAX_INODE = 2**64 - 1

SIZE = uapi.unix_bound.size
"""Bytes of a packed name."""
_PATH = SIZE - 8  # the path follows the inode


class SocketName(Record):
    """The inode and path to which a socket is bound."""

    inode: Annotated[int, range(MAX_INODE + 1)] = 0
    """0 if the socket is not bound."""
    path: Annotated[bytes, range(_PATH)] = b""
    """The path as the socket's process gave it."""

    @classmethod
    def unpack(cls, packed: bytes) -> SocketName:
        """Read a name from the kernel's format."""
        inode, path = uapi.unix_bound.unpack(packed)
        return cls(inode, path.rstrip(b"\0")) if inode else NAMELESS

    def pack(self) -> bytes:
        """Return the name in the kernel's format."""
        return uapi.unix_bound.pack(self.inode, self.path)

    @classmethod
    def load(cls, message: Message) -> SocketName:
        """Read a name from a message, or raise ProtocolError."""
        name = wire.load(cls, message)
        if bool(name.inode) != bool(name.path) or b"\0" in name.path:
            raise ProtocolError(f"a socket called {name.path!r:.60}")
        return name


NAMELESS = SocketName()

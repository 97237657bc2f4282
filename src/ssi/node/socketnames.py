# SPDX-License-Identifier: GPL-2.0-or-later
"""Names of Unix sockets on the root, which peers see: image/kernel/patches/unix-names.patch."""

from __future__ import annotations

import dataclasses
import struct

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message

MAX_INODE = 2**64 - 1

_PATH = 108
_BOUND = struct.Struct(f"=Q{_PATH}s")
SIZE = _BOUND.size
"""Bytes of a packed name."""


@dataclasses.dataclass(frozen=True, slots=True)
class SocketName:
    """The name of one socket."""

    inode: int = 0
    """0 if the socket is not bound."""
    path: bytes = b""
    """The path as the socket's process gave it."""

    @classmethod
    def unpack(cls, packed: bytes) -> SocketName:
        """Read a name from the kernel's format."""
        inode, path = _BOUND.unpack(packed)
        return cls(inode, path.rstrip(b"\0")) if inode else NAMELESS

    def pack(self) -> bytes:
        """Return the name in the kernel's format."""
        return _BOUND.pack(self.inode, self.path)

    @classmethod
    def load(cls, message: Message) -> SocketName:
        """Read a name from a message, or raise ProtocolError."""
        inode, path = wire.get_int(message, "inode", 0, MAX_INODE), wire.get_bytes(message, "path")
        if len(path) >= _PATH or bool(inode) != bool(path) or b"\0" in path:
            raise ProtocolError(f"a socket called {path!r:.60}")
        return cls(inode, path)

    def dump(self) -> Message:
        """Return the name as a message."""
        return {"inode": self.inode, "path": wire.put_bytes(self.path)}


NAMELESS = SocketName()

# SPDX-License-Identifier: GPL-2.0-or-later
"""The format of the frames between ssid and its I/O proxy. It must match native/ioproxy/frame.h."""

from __future__ import annotations

import enum
import socket
import struct
from collections.abc import Iterable

from ssi.common.errors import ProtocolError
from ssi.common.wire import Value

MOST_IO = 256 * 1024
"""The maximum number of bytes in one read or write."""

MOST_DATA = 128 * 1024 + 4096
"""The limit for the data of a packet."""

TOKEN_BYTES = 32
SUB_BITS = 20
FRAME_GHOST = (1 << SUB_BITS) - 1
"""Used in place of a descriptor's number to mean the ghost process itself."""

KIND_SHIFT = 56
"""The position of the kind in a handle of /dev/ssi."""

_GHOST_BITS = 43

_FRAME = struct.Struct("=I4B2I2Qq2I")
SIZE = _FRAME.size
_PEER = struct.Struct(f"=I4s{TOKEN_BYTES}s{TOKEN_BYTES}s")


class Type(enum.IntEnum):
    """The type of a frame."""

    CALL = 1
    ANSWER = 2
    CANCEL = 4
    DONE = 5
    PEERS = 16
    ROUTE = 17
    CHANNEL = 18
    REPLY = 19
    LISTENER = 20
    JUDGED = 21
    CLEARED = 22
    REQUEST = 32
    HELD = 33
    GONE = 34
    LISTED = 35
    SYSCALL = 36
    UNDOES = 37
    REMOVED = 38


class ObjectKind(enum.IntEnum):
    """The kind of an object; also the upper bits of a handle of /dev/ssi."""

    FILE = 0
    PROCESS = 1
    FIFO = 2
    DEVICE = 3
    QUEUE = 4
    IPC = 5
    RELAY = 6
    SOCKET = 7


class ObjectOperation(enum.IntEnum):
    """An operation on an object."""

    OPEN = 1
    CLOSE = 2
    READ = 3
    WRITE = 4
    IOCTL = 5
    IOCTL_VALUE = 6
    WATCH = 7
    SEEK = 8
    SYNC = 9
    FLOCK = 10
    SHUTDOWN = 11
    CONTROL = 19
    GET = 20
    ENDED = 21
    UNLINK = 27
    NOTIFY = 28
    AWAIT = 29
    LOOK = 32
    RESTORE = 33
    KEEP = 34
    FREEZE = 40
    GIVE_BACK = 41
    CONTINUE = 42
    PREPARE_RETURN = 43
    CONNECT = 48
    LISTEN = 49
    CARRY = 50
    FINISH = 51


class Flag(enum.IntFlag):
    """The flags of a call."""

    NONBLOCK = 1
    STANDS = 2
    FORCE = 4
    MESSAGES = 8
    KEPT = 16
    FORGOTTEN = 32
    THERE = 128


class About(enum.IntFlag):
    """The flags that the I/O proxy adds to a kernel request that it passes to ssid."""

    IN_BACKGROUND = 1
    """Another process group has the request's terminal."""
    OF_GHOST = 2
    """An I/O helper calls on behalf of a ghost, and the request gives the ghost as its thread.

    ssid answers EREMOTEIO if the remote caller is to be stopped.
    """


class RouteFlag(enum.IntFlag):
    """The flags of a ROUTE frame."""

    MOVES = 1
    DECIDED = 2
    ALL = 4


class Frame(Value):
    """One message to or from the I/O proxy. In a call, `result` is the offset."""

    type: Type
    kind: ObjectKind = ObjectKind.FILE
    operation: int = 0
    flags: int = 0
    owner: int = 0
    value: int = 0
    id: int = 0
    end: int = 0
    result: int = 0
    size: int = 0
    data: bytes = b""
    kept: int = 0
    """The length of the replica at the end of `data` (replicas.py)."""

    def pack(self) -> bytes:
        """Return the packet."""
        head = _FRAME.pack(
            len(self.data),
            self.type,
            self.kind,
            self.operation,
            self.flags,
            self.owner,
            self.value & 0xFFFFFFFF,
            self.id,
            self.end,
            self.result,
            self.size,
            self.kept,
        )
        return head + self.data

    @classmethod
    def unpack(cls, packet: bytes) -> Frame:
        """Parse a packet, or raise ProtocolError."""
        if len(packet) < SIZE:
            raise ProtocolError(f"a frame of {len(packet)} bytes")
        _, kind, of, operation, flags, owner, value, number, end, result, size, kept = (
            _FRAME.unpack_from(packet)
        )
        return cls(
            Type(kind),
            ObjectKind(of),
            operation,
            flags,
            owner,
            value,
            number,
            end,
            result,
            size,
            packet[SIZE:],
            kept,
        )

    @property
    def replica(self) -> bytes:
        """The object's replica."""
        return self.data[len(self.data) - self.kept :]


class IoProxyPeer(Value):
    """A live node, and the credentials by which its I/O proxy and this node's authenticate."""

    owner: int
    address: str
    ours: bytes
    theirs: bytes


def pack_peers(peers: Iterable[IoProxyPeer]) -> bytes:
    """Return the data of PEERS."""
    return b"".join(
        _PEER.pack(peer.owner, socket.inet_aton(peer.address), peer.ours, peer.theirs)
        for peer in peers
    )


def end_of(ghost: str, fd: int) -> int:
    """Return the end number of a ghost's descriptor, given the ghost's key."""
    return (int(ghost, 16) & (1 << _GHOST_BITS) - 1) << SUB_BITS | fd

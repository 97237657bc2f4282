# SPDX-License-Identifier: GPL-2.0-or-later
"""The saved state of a relayed socket: its creator, its open directions, the bytes in transit.

native/ioproxy/relays.c defines the file's layout, and native/ioproxy/messages.h the encoding of
messages within the bytes.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import os
import socket
import struct
from pathlib import Path

from ssi.common.errors import ProtocolError
from ssi.node.base.smallfiles import read_bytes, write_bytes

SO_PASSRIGHTS = 83
"""Whether descriptors may be sent to a socket."""

# The directions that are shut down.
RCV_SHUTDOWN = 1
SEND_SHUTDOWN = 2

_HEAD = struct.Struct("=7I")
_CREDENTIALS = struct.Struct("=iII")
_PIECE = 1 << 22


class RelayFlag(enum.IntFlag):
    """The state of a socket's two directions."""

    REMOTE_ENDED = 1
    NEAR_ENDED = 2
    IN_BROKEN = 4
    OUT_BROKEN = 8
    OUT_SHUT = 16
    REMOTE_GONE = 32
    SHUT_READS = 64
    SHUT_WRITES = 128


NONE = RelayFlag(0)


def pass_descriptors(fd: int, *, passes: bool) -> None:
    """Allow the sending of descriptors to a socket, or make the sending fail; raises OSError."""
    with socket.socket(fileno=os.dup(fd)) as one:
        one.setsockopt(socket.SOL_SOCKET, SO_PASSRIGHTS, int(passes))


def path_of(directory: Path, entry: int) -> Path:
    """Return the path of a file entry's socket state among the images of a migration."""
    return directory / f"relay-{entry}.img"


@dataclasses.dataclass(slots=True)
class SavedSocket:
    """The state of one socket, as stored among the images of a migration."""

    flags: RelayFlag = NONE
    uid: int = 0
    gid: int = 0
    type: int = socket.SOCK_STREAM
    send_buffer: int = 0
    """Bytes, as SO_SNDBUF counts them."""
    incoming: bytes = b""
    outgoing: bytes = b""

    @classmethod
    def of(cls, far: socket.socket, halves: int) -> SavedSocket:
        """Return the state of a socket that stays here; `halves` are its shut directions."""
        options = far.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        _, uid, gid = _CREDENTIALS.unpack(options)
        saved = cls(NONE, uid, gid, far.type)
        if halves & SEND_SHUTDOWN and not saved.has_datagrams:
            saved.flags = RelayFlag.NEAR_ENDED | RelayFlag.OUT_SHUT
        saved.take_settings(far, halves)
        return saved

    @classmethod
    def read(cls, path: Path) -> SavedSocket:
        """Read the state from a file; raises OSError, ProtocolError."""
        data = read_bytes(path)
        if len(data) < _HEAD.size:
            raise ProtocolError(f"{path.name} is not a saved socket")
        flags, uid, gid, type_, send_buffer, incoming, outgoing = _HEAD.unpack_from(data)
        begin = _HEAD.size + incoming
        if len(data) != begin + outgoing:
            raise ProtocolError(f"{path.name} has {len(data)} bytes")
        carried = data[_HEAD.size : begin], data[begin:]
        return cls(RelayFlag(flags), uid, gid, type_, send_buffer, *carried)

    def write(self, path: Path) -> None:
        """Write the state to a file; raises OSError."""
        sizes = len(self.incoming), len(self.outgoing)
        head = _HEAD.pack(self.flags, self.uid, self.gid, self.type, self.send_buffer, *sizes)
        write_bytes(path, head + self.incoming + self.outgoing)

    def take(self, near: socket.socket, halves: int) -> None:
        """Add the unread bytes and the shut directions of a socket.

        The I/O proxy has already taken messages back, because a peek would show only the first.
        """
        if halves & RCV_SHUTDOWN and not self.flags & RelayFlag.REMOTE_ENDED:
            self.flags |= RelayFlag.IN_BROKEN
        self.take_settings(near, halves)
        if self.type == socket.SOCK_STREAM:
            with contextlib.suppress(BlockingIOError):
                unread = near.recv(_PIECE, socket.MSG_PEEK | socket.MSG_DONTWAIT)
                self.incoming = unread + self.incoming

    def take_settings(self, near: socket.socket, halves: int) -> None:
        """Record a socket's buffer size, and the shutdowns that its other end cannot see."""
        self.send_buffer = near.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
        if self.has_datagrams:
            for half, flag in (
                (RCV_SHUTDOWN, RelayFlag.SHUT_READS),
                (SEND_SHUTDOWN, RelayFlag.SHUT_WRITES),
            ):
                self.flags |= flag if halves & half else NONE

    def shut(self, fd: int) -> None:
        """Repeat on a new socket the shutdowns that its other end cannot see."""
        with socket.socket(fileno=os.dup(fd)) as one:
            if self.flags & RelayFlag.SHUT_READS:
                one.shutdown(socket.SHUT_RD)
            if self.flags & RelayFlag.SHUT_WRITES:
                one.shutdown(socket.SHUT_WR)

    @property
    def has_datagrams(self) -> bool:
        """Whether this is a datagram socket, whose shutdowns the other end cannot see."""
        return self.type == socket.SOCK_DGRAM

    @property
    def is_empty(self) -> bool:
        """Whether no bytes are in transit, so that the original socket can be used as it is."""
        return not self.incoming and not self.outgoing

# SPDX-License-Identifier: GPL-2.0-or-later
"""Has the I/O proxy set up Unix socket connections between two nodes (native/ioproxy/unix.c)."""

from __future__ import annotations

import asyncio
import enum
import os
import socket
import struct
from collections.abc import Sequence

from ssi.common.wire import Value
from ssi.node.base.peer import Peer
from ssi.node.base.socketnames import NAMELESS, SocketName
from ssi.node.base.tasks import Tasks
from ssi.node.ioproxy.frames import Frame, ObjectKind, ObjectOperation, Type
from ssi.node.ioproxy.ioproxy import IoProxy

MOST_GROUPS = 1024
"""The limit for the groups of a client or server; further groups are ignored."""

_SPEC = struct.Struct("=QIIiIII")
_CLIENT = struct.Struct("=iI")
_PEER = struct.Struct("=iII")
_NUMBER = struct.Struct("=I")


class Role(enum.IntEnum):
    """Whether this node's I/O proxy connects to the server or listens for the client."""

    CONNECT = 1
    LISTEN = 2


_NONBLOCK = 1


class LinkSpec(Value):
    """The parameters of a new connection, such as its credentials and the other node."""

    role: Role
    id: int
    owner: int
    kind: int
    peer: Peer
    number: int = 0
    nonblock: bool = False
    name: SocketName = NAMELESS
    """The name of the client's socket."""

    def pack(self, data: bytes) -> bytes:
        """Return the I/O proxy's struct unix_connect, followed by `data` and the groups."""
        groups = b"".join(_NUMBER.pack(group) for group in self.peer.groups[:MOST_GROUPS])
        head = _SPEC.pack(
            self.number,
            self.kind,
            _NONBLOCK if self.nonblock else 0,
            self.peer.pid,
            self.peer.uid,
            self.peer.gid,
            len(groups) // _NUMBER.size,
        )
        return head + data + groups


_NOBODY = Peer(0, 0, 0, ())


class SocketLinks:
    """Creates and closes this node's ends of connections, through the I/O proxy."""

    def __init__(self, io_proxy: IoProxy) -> None:
        self._io_proxy = io_proxy
        self._tasks = Tasks()

    async def connect(self, spec: LinkSpec, file: bytes) -> Peer:
        """Connect to the socket bound to a file; return the server's IDs. Raises OSError."""
        data = await self._make(ObjectOperation.CONNECT, spec, file + spec.name.pack())
        if len(data) < _PEER.size:
            return _NOBODY
        pid, uid, gid = _PEER.unpack_from(data)
        groups = tuple(group for (group,) in _NUMBER.iter_unpack(data[_PEER.size :]))
        return Peer(pid, uid, gid, groups)

    async def listen(self, spec: LinkSpec, client: Peer, line: socket.socket) -> None:
        """Listen for a local client; `line` connects to the other I/O proxy. Raises OSError."""
        data = _CLIENT.pack(client.pid, client.uid)
        await self._make(ObjectOperation.LISTEN, spec, data, [os.dup(line.fileno())])

    async def _make(
        self, operation: ObjectOperation, spec: LinkSpec, data: bytes, fds: Sequence[int] = ()
    ) -> bytes:
        try:
            call = _call(operation, spec.role, spec.id, spec.pack(data))
            made = await self._io_proxy.do_for(spec.owner, call, fds)
        except asyncio.CancelledError:
            self.drop(spec)
            raise
        if made.result < 0:
            raise OSError(-made.result, os.strerror(-made.result))
        return made.data

    def carry(self, spec: LinkSpec, line: socket.socket) -> None:
        """Give a connected socket its TCP connection to the other I/O proxy."""
        call = _call(ObjectOperation.CARRY, spec.role, spec.id)
        self._tasks.spawn(self._io_proxy.do_own(call, [os.dup(line.fileno())]))

    def finish(self, known: int) -> None:
        """Close the proxy socket of a datagram receiver, once the sent datagrams have gone."""
        self._tasks.spawn(self._io_proxy.do_own(_call(ObjectOperation.FINISH, Role.LISTEN, known)))

    def drop(self, spec: LinkSpec) -> None:
        """Close a connection for which no caller waits any more."""
        self._tasks.spawn(self._io_proxy.do_own(_call(ObjectOperation.CLOSE, spec.role, spec.id)))


def _call(operation: ObjectOperation, role: Role, number: int, data: bytes = b"") -> Frame:
    return Frame(Type.CALL, ObjectKind.SOCKET, operation, value=role, end=number, data=data)

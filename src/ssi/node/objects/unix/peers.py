# SPDX-License-Identifier: GPL-2.0-or-later
"""Queries the kernel about a local Unix socket and its peer."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Collection

from ssi.common.wire import Value
from ssi.node.objects.unix.bound import list_reports

_UDIAG_SHOW_NAME = 1
_UDIAG_SHOW_PEER = 4
_UDIAG_SHOW_RQLEN = 16
_SHOW = _UDIAG_SHOW_NAME | _UDIAG_SHOW_PEER | _UDIAG_SHOW_RQLEN
_UNIX_DIAG_NAME = 0
_UNIX_DIAG_PEER = 2
_UNIX_DIAG_RQLEN = 4
_UNIX_DIAG_SHUTDOWN = 6

_NUMBER = struct.Struct("=I")


class UnixSocketInfo(Value):
    """The kernel's description of a Unix socket; all zero for a socket that is gone."""

    kind: int = 0
    state: int = 0
    peer: int = 0
    """The other end's inode, 0 if there is none."""
    left: bool = False
    """Whether the socket had another end that has been closed."""
    name: str = ""
    halves: int = 0
    """The directions that are shut down, as a mask of RCV_SHUTDOWN and SEND_SHUTDOWN."""
    unread: int = 0

    def is_half(self, own: Collection[int]) -> bool:
        """Return whether the other end is not in `own`, or has closed and left data to read.

        The data may be empty messages; and a datagram socket learns of the close by sending.
        """
        if self.peer:
            return self.peer not in own
        return self.left and bool(self.unread or self.kind != socket.SOCK_STREAM)


def find_clients(inode: int) -> set[int]:
    """Return the Unix sockets of this node that are connected to the socket with `inode`."""
    peer = _NUMBER.pack(inode)
    return {
        one.inode
        for one in list_reports(_UDIAG_SHOW_PEER)
        if one.attributes[_UNIX_DIAG_PEER] == peer
    }


def ask_unix(inode: int) -> UnixSocketInfo:
    """Return the kernel's description of the Unix socket with `inode`; 0 means no socket."""
    if not inode:
        return UnixSocketInfo()
    for one in list_reports(_SHOW, inode):
        more = one.attributes
        peer, unread = (
            int.from_bytes(more[key][:4], "little") for key in (_UNIX_DIAG_PEER, _UNIX_DIAG_RQLEN)
        )
        return UnixSocketInfo(
            one.kind,
            one.state,
            peer,
            left=bool(more[_UNIX_DIAG_PEER]) and not peer,
            name=_read_name(more[_UNIX_DIAG_NAME]),
            halves=int.from_bytes(more[_UNIX_DIAG_SHUTDOWN], "little"),
            unread=unread,
        )
    return UnixSocketInfo()


def _read_name(data: bytes) -> str:
    """Return the name of a socket; an abstract name begins with @."""
    path = data if data.startswith(b"\0") else data.rstrip(b"\0")
    return os.fsdecode(path).replace("\0", "@")

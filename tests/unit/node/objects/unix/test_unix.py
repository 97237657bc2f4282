# SPDX-License-Identifier: GPL-2.0-or-later
"""Messages about Unix sockets: between the daemons, and from the kernel."""

from __future__ import annotations

import os
import socket

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message
from ssi.node.base import socketnames as names
from ssi.node.base.peer import Peer
from ssi.node.base.socketnames import NAMELESS, SocketName
from ssi.node.objects.unix.peers import UnixSocketInfo, ask_unix
from ssi.node.objects.unix.service import ConnectSocket

inodes = st.integers(1, 2**64 - 1)
paths = st.binary(min_size=1, max_size=107).filter(lambda path: b"\0" not in path)
numbers = st.integers(0, 2**31)


def sent(message: object) -> Message:
    """Return a message as it arrives."""
    return wire.decode(wire.encode(message))


@given(inodes, paths)
def test_a_name_survives_wire_and_packing(inode: int, path: bytes) -> None:
    name = SocketName(inode, path)
    assert SocketName.load(sent(name)) == name
    assert len(name.pack()) == names.SIZE
    assert SocketName.unpack(name.pack()) == name


def test_the_empty_name_survives_wire_and_packing() -> None:
    assert SocketName.load(sent(NAMELESS)) == NAMELESS
    assert NAMELESS.pack() == bytes(names.SIZE)
    assert SocketName.unpack(bytes(names.SIZE)) == NAMELESS


@pytest.mark.parametrize(
    "name",
    [
        SocketName(7, b""),
        SocketName(0, b"/x"),
        SocketName(7, b"x" * 108),
        SocketName(7, b"a\0b"),
        SocketName(2**64, b"/x"),
        SocketName(-1, b"/x"),
    ],
    ids=str,
)
def test_invalid_names_are_refused(name: SocketName) -> None:
    with pytest.raises(ProtocolError):
        SocketName.load(sent(name))


@given(numbers, numbers, numbers, st.lists(numbers, max_size=32))
def test_credentials_survive_the_wire(pid: int, uid: int, gid: int, groups: list[int]) -> None:
    peer = Peer(pid % 2**22, uid, gid, tuple(groups))
    request = ConnectSocket(b"handle", 1, False, peer, NAMELESS)
    assert wire.load(ConnectSocket, sent(request)) == request


def test_the_peer_of_a_socket_whose_other_end_is_closed_is_gone(caplog) -> None:
    near, far = socket.socketpair()
    far.close()
    with near:
        own = ask_unix(os.fstat(near.fileno()).st_ino)
        assert own.left
        assert ask_unix(own.peer) == UnixSocketInfo()
    assert not caplog.messages

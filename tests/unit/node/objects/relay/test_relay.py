# SPDX-License-Identifier: GPL-2.0-or-later
"""The state that moves with a socket whose other end stays."""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path

import pytest

from ssi.common.errors import ProtocolError
from ssi.node.objects.relay.saved import RCV_SHUTDOWN, SEND_SHUTDOWN, RelayFlag, SavedSocket
from ssi.node.objects.unix.peers import ask_unix


def test_unread_bytes_come_first(tmp_path: Path) -> None:
    near, far = socket.socketpair()
    with near, far:
        far.send(b"unread ")
        size = near.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
        saved = SavedSocket(RelayFlag.OUT_SHUT, 1, 2, incoming=b"behind", outgoing=b"out")
        saved.take(near, 0)
        saved.write(tmp_path / "state")
        assert SavedSocket.read(tmp_path / "state") == SavedSocket(
            RelayFlag.OUT_SHUT, 1, 2, socket.SOCK_STREAM, size, b"unread behind", b"out"
        )
        # If the process stays, it finds all as it was.
        assert near.recv(100) == b"unread "


@pytest.mark.parametrize(
    ("flags", "halves", "then"),
    [
        (0, RCV_SHUTDOWN, RelayFlag.IN_BROKEN),
        (RelayFlag.REMOTE_ENDED, RCV_SHUTDOWN, RelayFlag.REMOTE_ENDED),
        (0, SEND_SHUTDOWN, 0),
    ],
)
def test_a_half_that_the_process_has_shut(flags: int, halves: int, then: int) -> None:
    near, far = socket.socketpair()
    with near, far:
        saved = SavedSocket(RelayFlag(flags))
        saved.take(near, halves)
        assert saved.flags == then
        assert saved.is_empty


def test_the_creator_of_a_pair_is_saved() -> None:
    near, far = socket.socketpair()
    with near, far:
        size = near.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
        assert SavedSocket.of(near, 0) == SavedSocket(
            uid=os.geteuid(), gid=os.getegid(), send_buffer=size
        )
        assert (
            SavedSocket.of(near, SEND_SHUTDOWN).flags == RelayFlag.NEAR_ENDED | RelayFlag.OUT_SHUT
        )


@pytest.mark.parametrize("halves", [0, RCV_SHUTDOWN, SEND_SHUTDOWN, RCV_SHUTDOWN | SEND_SHUTDOWN])
def test_halves_of_datagrams_are_shut_again(halves: int) -> None:
    near, far = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with near, far:
        saved = SavedSocket.of(near, halves)
        assert not saved.flags & (RelayFlag.NEAR_ENDED | RelayFlag.OUT_SHUT)
        saved.shut(near.fileno())
        assert ask_unix(os.fstat(near.fileno()).st_ino).halves == halves
        # Messages are the I/O proxy's.
        with contextlib.suppress(BrokenPipeError):
            far.send(b"one")
        saved.take(near, halves)
        assert saved.is_empty


@pytest.mark.parametrize("data", [b"", b"x" * 27, b"\0" * 20 + b"\1\0\0\0" + b"\0" * 4])
def test_refuses(tmp_path: Path, data: bytes) -> None:
    (tmp_path / "state").write_bytes(data)
    with pytest.raises(ProtocolError):
        SavedSocket.read(tmp_path / "state")

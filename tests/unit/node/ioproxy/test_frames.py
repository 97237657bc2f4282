# SPDX-License-Identifier: GPL-2.0-or-later
"""The messages between the daemon and its I/O proxy."""

from __future__ import annotations

import pytest

from ssi.common.errors import ProtocolError
from ssi.node.cluster.state.objects import Home
from ssi.node.ioproxy.frames import (
    SIZE,
    Frame,
    IoProxyPeer,
    ObjectKind,
    ObjectOperation,
    Type,
    pack_peers,
)


def test_a_frame_is_read_as_it_was_packed() -> None:
    frame = Frame(
        Type.CALL,
        ObjectKind.FIFO,
        ObjectOperation.WRITE,
        3,
        owner=0xABCDEF01,
        value=7,
        id=2**64 - 1,
        end=2**40,
        result=-5,
        size=9,
        data=b"word",
    )
    packet = frame.pack()
    assert len(packet) == SIZE + 4 == 52
    assert Frame.unpack(packet) == frame


def test_a_frame_that_is_cut_off_is_refused() -> None:
    with pytest.raises(ProtocolError):
        Frame.unpack(Frame(Type.LISTED).pack()[:-1])


def test_a_node_has_another_owner_in_each_life() -> None:
    assert Home(5, "a").owner & 0xFF == Home(5, "b").owner & 0xFF == 5
    assert Home(5, "a").owner != Home(5, "b").owner


def test_peers_are_packed_one_behind_the_other() -> None:
    peer = IoProxyPeer(5, "192.168.50.5", b"x" * 32, b"y" * 32)
    packed = pack_peers([peer, peer])
    assert packed[:8] == b"\5\0\0\0\xc0\xa8\x32\5"
    assert len(packed) == 2 * 72

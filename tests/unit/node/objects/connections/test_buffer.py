# SPDX-License-Identifier: GPL-2.0-or-later
"""The packets that a move has queued."""

from __future__ import annotations

import socket
import struct

import pytest

from ssi.node.objects.connections.buffer import drop_stale

SYN, RESET, ACK = 0x02, 0x04, 0x10


def packet(version, port, flags, stamp, protocol=socket.IPPROTO_TCP, sequence=7):
    segment = struct.pack(">HHIIBBHHH", port, 80, sequence, 0, 0x50, flags, 0, stamp, 0)
    if version == 6:
        return struct.pack(">BxxxHBB32x", 0x60, len(segment), protocol, 64) + segment
    return struct.pack(">BxHHxxBB10x", 0x45, 20 + len(segment), stamp, 64, protocol) + segment


@pytest.mark.parametrize("version", [4, 6])
def test_only_a_repeated_syn_is_dropped(version):
    kept = [
        packet(version, 1000, SYN, 1),
        packet(version, 1001, SYN, 2),
        *[packet(version, 1002, ACK, 3)] * 2,
        *[packet(version, 1003, SYN, 4, socket.IPPROTO_UDP)] * 2,
    ]
    assert drop_stale([*kept, packet(version, 1000, SYN, 5)]) == kept


@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize(("first", "reset"), [(7, 8), (2**32 - 1, 0)])
def test_a_reset_takes_back_only_its_own_syn(version, first, reset):
    kept = [
        packet(version, 1001, SYN, 2, sequence=first),
        packet(version, 1000, RESET, 3, sequence=reset),
        packet(version, 1000, SYN, 4, sequence=99),
    ]
    assert drop_stale([packet(version, 1000, SYN, 1, sequence=first), *kept]) == kept

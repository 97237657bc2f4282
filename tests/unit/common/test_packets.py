# SPDX-License-Identifier: GPL-2.0-or-later
"""Packets between a command in a node and its client."""

from __future__ import annotations

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common import packets, wire
from ssi.common.errors import ProtocolError
from ssi.common.packets import MARK_BYTES, MAX_DATA, Kind, Packet, Parser, Used

ANY = st.builds(
    Packet, st.sampled_from(list(Kind)), st.integers(0, 2**32 - 1), st.binary(max_size=300)
)


@given(st.lists(ANY, max_size=8), st.integers(1, 400))
def test_packets_arrive_whole_however_the_line_cuts_them(sent: list[Packet], piece: int) -> None:
    data = b"".join(packet.encode() for packet in sent)
    parser = Parser()
    pieces = [data[start : start + piece] for start in range(0, len(data), piece)]
    assert [packet for part in pieces for packet in parser.feed(part)] == sent


@given(st.binary(max_size=300), ANY, st.integers(1, 400))
def test_what_comes_before_the_mark_is_left_out(before: bytes, packet: Packet, piece: int) -> None:
    mark = os.urandom(MARK_BYTES)
    parser = Parser()
    parser.skip_to(mark)
    data = before + mark + packet.encode()
    pieces = [data[start : start + piece] for start in range(0, len(data), piece)]
    assert [found for part in pieces for found in parser.feed(part)] == [packet]
    assert not parser.skipping


def test_what_is_no_packet_is_refused_and_the_next_one_is_read() -> None:
    parser = Parser()
    good = Packet(Kind.STDIN, 7, b"data")
    long = bytearray(good.encode())
    long[8:12] = (MAX_DATA + 1).to_bytes(4, "little")
    for bad in (b"nonsense, and a lot of it", bytes(long), b"\0" * 12):
        with pytest.raises(ProtocolError):
            parser.feed(bad)
        assert parser.feed(good.encode()) == [good]


def test_argv_may_be_as_long_as_linux_allows() -> None:
    argv = ["printf", "", "\udcff", "x" * 131_071, *["word"] * 300_000]
    *words, run = Parser().feed(packets.encode_run(argv, {"ramdisk": False}))
    assert packets.parse_argv(b"".join(packet.data for packet in words)) == argv
    assert run.kind is Kind.RUN
    assert wire.decode(run.data) == {"ramdisk": False}
    with pytest.raises(ProtocolError):
        packets.parse_argv(b"no end")
    with pytest.raises(ProtocolError):
        packets.parse_argv(b"")


def test_credit_is_given_for_a_quarter_of_the_window() -> None:
    sent: list[bytes] = []
    used = Used(Kind.STDERR, sent.append, 7)
    for count in (packets.WINDOW // 4 - 1, 1, 1):
        used.add(count)
    (credit,) = Parser().feed(b"".join(sent))
    assert credit == Packet(Kind.CREDIT, 7, b"\x05\0\0\x08\0")
    assert packets.parse_numbers(credit) == (Kind.STDERR, packets.WINDOW // 4)

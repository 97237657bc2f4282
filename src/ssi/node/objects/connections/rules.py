# SPDX-License-Identifier: GPL-2.0-or-later
"""The rules by which the kernel marks the packets of single connections, for IPv4 and IPv6."""

from __future__ import annotations

import enum
import socket
import struct
from collections.abc import Iterator

from ssi.common.addresses import pack
from ssi.node.base import nftables
from ssi.node.base.nftables import FIRST, NETWORK, TRANSPORT, equal, fill, load, load_meta
from ssi.node.objects.connections.buffer import DEVICE
from ssi.node.objects.connections.connection import KEY, MAPPED
from ssi.node.objects.connections.routing import CRIUS, HELD, HERE, LOST

TABLE = "ssi"

LOOPBACK, ALIAS = pack("::1"), pack("100::ff00")
"""The kernel lets ::1 through no other device than lo, so packets carry ALIAS in transit. ALIAS
is of the block that nobody routes (RFC 6666), and has the checksum of ::1."""

# Offsets in the heads of IPv4, IPv6 and TCP.
_SOURCE, _TARGET = 12, 16
_SOURCE6, _TARGET6 = 8, 24
_PORTS, _TARGET_PORT, _FLAGS = 0, 2, 13

_SYN, _RESET, _SYN_ACK = b"\x02", b"\x04", b"\x12"
_PORT = struct.Struct(">HxxBxxx")
_MARK = struct.Struct("=I")
_ANY_ROUTE = 0xFFFFFF00
_PREROUTING, _INPUT, _OUTPUT = 0, 1, 3
_BEFORE, _AFTER = -150, -50
"""Priorities of chains: IPVS sees a packet of this node between the two."""


class Map(enum.StrEnum):
    """The maps of the table. Each entry belongs to one end, so both ends may be on one node."""

    COMING = "coming"
    """Packets to an end of a connection, from any node."""
    GOING = "going"
    """Packets from an end on this node; this counts more than COMING."""
    BEGINNING = "beginning"
    """New connections, and datagrams, by the port."""
    AGAIN = "again"
    """Packets from an end on this node that were held and are released; this counts most."""


def name_port(protocol: int, number: int) -> bytes:
    """Return the name of a port in BEGINNING."""
    return _PORT.pack(number, protocol)


_IDENTITIES = {name: number for number, name in enumerate(Map, 1)}


def describe_table() -> list[tuple[int, bytes]]:
    """Return the messages that make the table with its maps and rules."""
    made = [(nftables.NEW_TABLE, nftables.HEAD + nftables.string(1, TABLE))]
    for name, identity in _IDENTITIES.items():
        size = _PORT.size if name is Map.BEGINNING else KEY.size
        made.append((nftables.NEW_SET, nftables.mapping(TABLE, name, size, identity)))
    for chain, kind, hook, priority, rules in (
        (Map.COMING, "filter", _PREROUTING, _BEFORE, _list_coming()),
        (Map.GOING, "route", _OUTPUT, _BEFORE, _list_going()),
        (Map.BEGINNING, "route", _OUTPUT, _AFTER, _list_beginning()),
        ("delivered", "filter", _INPUT, _BEFORE, _replace(ALIAS, LOOPBACK)),
    ):
        made.append((nftables.NEW_CHAIN, nftables.chain(TABLE, chain, kind, hook, priority)))
        made += [(nftables.NEW_RULE, nftables.rule(TABLE, chain, rule)) for rule in rules]
    return made


def _list_coming() -> Iterator[bytes]:
    index = struct.pack("=I", socket.if_nametoindex(DEVICE))
    was_held = load_meta(nftables.INPUT_DEVICE, FIRST) + equal(FIRST, index)
    yield nftables.judge_marked(CRIUS, nftables.ACCEPT)
    for rule in _replace(ALIAS, LOOPBACK):
        yield rule + fill(FIRST, _MARK.pack(HERE)) + nftables.set_mark(FIRST)
    yield from _mark_by_ends(Map.COMING)
    yield from map(_mark_by_port, (socket.IPPROTO_TCP, socket.IPPROTO_UDP))
    # A released reset has met its SYN, if any, and must reach its connection.
    yield load_meta(nftables.INPUT_DEVICE, FIRST) + nftables.differs(FIRST, index) + _hold_resets()
    for name in Map.GOING, Map.AGAIN:
        yield from (was_held + rule for rule in _mark_by_ends(name))
    yield from _list_last()


def _list_going() -> Iterator[bytes]:
    yield nftables.judge_marked(CRIUS, nftables.ACCEPT)
    yield from _mark_by_ends(Map.COMING)
    yield _stays() + _mark_by_port(socket.IPPROTO_UDP)
    yield from _mark_by_ends(Map.GOING)
    yield from _list_last()


def _list_beginning() -> Iterator[bytes]:
    """Yield the rules for this node's new clients. IPVS would drop a SYN that is held already."""
    yield nftables.judge_marked(CRIUS, nftables.ACCEPT)
    yield _has_route() + nftables.judge(nftables.ACCEPT)
    yield _stays() + _mark_by_port(socket.IPPROTO_TCP)
    yield from _list_last()


def _stays() -> bytes:
    """Return the test for a packet from this node to itself.

    Another host may have the same port. And a client of a cluster address must pass the director
    first: a released packet would reach this node's server without the director's knowledge.
    """
    index = struct.pack("=I", socket.if_nametoindex("lo"))
    return load_meta(nftables.OUTPUT_DEVICE, FIRST) + equal(FIRST, index)


def _mark_by_ends(name: Map) -> Iterator[bytes]:
    """Yield a rule for each family that puts a KEY into the registers and looks the KEY up."""
    rest = (
        load(TRANSPORT, _PORTS, 4, FIRST + 8)
        + load_meta(nftables.IP_PROTOCOL, FIRST + 9)
        + nftables.look_up(name, _IDENTITIES[name], FIRST)
        + nftables.set_mark(FIRST)
    )
    yield (
        nftables.is_family(socket.AF_INET)
        + fill(FIRST, MAPPED)
        + load(NETWORK, _SOURCE, 4, FIRST + 3)
        + fill(FIRST + 4, MAPPED)
        + load(NETWORK, _TARGET, 4, FIRST + 7)
        + rest
    )
    yield (
        nftables.is_family(socket.AF_INET6)
        + load(NETWORK, _SOURCE6, 16, FIRST)
        + load(NETWORK, _TARGET6, 16, FIRST + 4)
        + rest
    )


def _mark_by_port(protocol: int) -> bytes:
    """Return the rule for new TCP connections, or for all datagrams."""
    is_new = _has_flags(_SYN, _SYN_ACK) if protocol == socket.IPPROTO_TCP else b""
    return _look_up_port(protocol, is_new) + nftables.set_mark(FIRST)


def _hold_resets() -> bytes:
    """Return the rule that keeps the reset of a client that gives up from passing its held SYN."""
    is_held = equal(FIRST, _MARK.pack(HELD))
    found = _look_up_port(socket.IPPROTO_TCP, _has_flags(_RESET, _RESET))
    return found + is_held + nftables.set_mark(FIRST)


def _has_flags(flags: bytes, among: bytes) -> bytes:
    return load(TRANSPORT, _FLAGS, 1, FIRST) + nftables.mask(FIRST, among) + equal(FIRST, flags)


def _look_up_port(protocol: int, test: bytes) -> bytes:
    """Put the mark of a packet's port into the first register, if the packet passes `test`."""
    return (
        load_meta(nftables.IP_PROTOCOL, FIRST)
        + equal(FIRST, bytes([protocol]))
        + test
        + load(TRANSPORT, _TARGET_PORT, 2, FIRST)
        + load_meta(nftables.IP_PROTOCOL, FIRST + 1)
        + nftables.look_up(Map.BEGINNING, _IDENTITIES[Map.BEGINNING], FIRST)
    )


def _has_route() -> bytes:
    """Return the test for a packet that its mark routes."""
    return (
        load_meta(nftables.MARK, FIRST)
        + nftables.mask(FIRST, _MARK.pack(_ANY_ROUTE))
        + equal(FIRST, _MARK.pack(HERE))
    )


def _list_last() -> Iterator[bytes]:
    """Yield the last rules of a chain: a packet that its mark routes gets ALIAS."""
    yield nftables.judge_marked(LOST, nftables.DROP)
    yield from (_has_route() + rule for rule in _replace(LOOPBACK, ALIAS))


def _replace(old: bytes, new: bytes) -> Iterator[bytes]:
    """Yield the rules that replace an IPv6 address, as source and as target."""
    for offset in _SOURCE6, _TARGET6:
        yield (
            nftables.is_family(socket.AF_INET6)
            + load(NETWORK, offset, 16, FIRST)
            + equal(FIRST, old)
            + nftables.store(NETWORK, offset, new)
        )

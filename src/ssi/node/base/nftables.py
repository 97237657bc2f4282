# SPDX-License-Identifier: GPL-2.0-or-later
"""The part of nftables' protocol that ssid uses: a table, its maps and rules."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator

from ssi.node.base.netlink import (
    ACKNOWLEDGE,
    CREATE,
    Netlink,
    attribute,
    nest,
    read_attributes,
    split_attributes,
)

_PROTOCOL = 12  # NETLINK_NETFILTER
_TABLES = 10 << 8
NEW_TABLE, GET_TABLE, NEW_CHAIN, NEW_RULE, NEW_SET, NEW_ELEMENTS, GET_ELEMENTS, DESTROY_ELEMENTS = (
    _TABLES | command for command in (0, 1, 3, 6, 9, 12, 13, 30)
)
_BEGIN, _END = 16, 17
_APPEND = 0x800
"""Without this flag nftables puts a new rule before the others."""

_BOTH_FAMILIES = 1
HEAD = struct.pack(">BBH", _BOTH_FAMILIES, 0, 0)
_BATCH = struct.pack(">BBH", 0, 0, _TABLES >> 8)

_IS_MAP, _HAS_TIMEOUTS = 8, 16
_ELEMENT = 1
_KEY, _DATA, _TIMEOUT = 1, 2, 4
_VALUE = 1

NETWORK, TRANSPORT = 1, 2
"""Heads of a packet."""

DROP, ACCEPT = 0, 1

FIRST = 8
"""The number of a register of 4 bytes; others follow."""

MARK, INPUT_DEVICE, OUTPUT_DEVICE, _USER, _FAMILY, IP_PROTOCOL = 3, 4, 5, 10, 15, 16
"""Facts about a packet; a device is given by its index."""
_MARK_SIZE = 4


def number(kind: int, value: int) -> bytes:
    """Return an attribute that is a number."""
    return attribute(kind, struct.pack(">I", value))


def string(kind: int, text: str) -> bytes:
    """Return an attribute that is a name."""
    return attribute(kind, text.encode() + b"\0")


# -- chains and maps -----------------------------------------------------------------------------


def chain(table: str, name: str, kind: str, hook: int, priority: int) -> bytes:
    """Return the message that makes a chain through which packets come."""
    place = nest(4, number(1, hook), attribute(2, struct.pack(">i", priority)))
    return HEAD + string(1, table) + string(3, name) + place + string(7, kind)


def mapping(table: str, name: str, size: int, identity: int) -> bytes:
    """Return the message that makes a map from keys of `size` bytes to marks."""
    key, value = number(4, 0) + number(5, size), number(6, 0) + number(7, _MARK_SIZE)
    flags = number(3, _IS_MAP | _HAS_TIMEOUTS)
    return HEAD + string(1, table) + string(2, name) + flags + key + value + number(10, identity)


def elements(
    table: str, name: str, some: Iterable[tuple[bytes, bytes | None]], *, lasts_ms: int = 0
) -> bytes:
    """Return the message that names elements of a map: keys with their marks, or keys alone."""
    listed = []
    for key, value in some:
        parts = [nest(_KEY, attribute(_VALUE, key))]
        if value is not None:
            parts.append(nest(_DATA, attribute(_VALUE, value)))
        if lasts_ms:
            parts.append(attribute(_TIMEOUT, struct.pack(">Q", lasts_ms)))
        listed.append(nest(_ELEMENT, *parts))
    return HEAD + string(1, table) + string(2, name) + nest(3, *listed)


class Nftables(Netlink):
    """A socket of nftables; the methods raise OSError."""

    def __init__(self) -> None:
        super().__init__(_PROTOCOL)

    def change(self, changes: Iterable[tuple[int, bytes]]) -> None:
        """Make all of these requests, or none."""
        first, sent = self._number + 1, self._pack(_BEGIN, _BATCH, 0)
        for kind, payload in changes:
            sent += self._pack(kind, payload, CREATE | _APPEND)
        self._socket.send(sent + self._pack(_END, _BATCH, ACKNOWLEDGE))
        list(self._answers(first))

    def list_elements(self, table: str, name: str) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys of a map with their marks."""
        for reply in self.dump(GET_ELEMENTS, HEAD + string(1, table) + string(2, name)):
            for _, element in split_attributes(read_attributes(reply[len(HEAD) :]).get(3, b"")):
                parts = read_attributes(element)
                yield read_attributes(parts[_KEY])[_VALUE], read_attributes(parts[_DATA])[_VALUE]


# -- rules ---------------------------------------------------------------------------------------


def rule(table: str, name: str, *expressions: bytes) -> bytes:
    """Return the message that adds a rule to a chain."""
    return HEAD + string(1, table) + string(2, name) + nest(4, *expressions)


def _express(name: str, *attributes: bytes) -> bytes:
    return nest(_ELEMENT, string(1, name), nest(2, *attributes))


def load(head: int, offset: int, size: int, register: int) -> bytes:
    """Have a register be some bytes of a packet."""
    return _express(
        "payload", number(1, register), number(2, head), number(3, offset), number(4, size)
    )


def store(head: int, offset: int, value: bytes) -> bytes:
    """Write `value` into the packet; checksums stay as they are."""
    return fill(FIRST, value) + _express(
        "payload", number(5, FIRST), number(2, head), number(3, offset), number(4, len(value))
    )


def fill(register: int, value: bytes) -> bytes:
    """Set a register to `value`."""
    return _express("immediate", number(1, register), nest(2, attribute(_VALUE, value)))


def load_meta(key: int, register: int) -> bytes:
    """Set a register to a fact about the packet, such as MARK."""
    return _express("meta", number(1, register), number(2, key))


def mask(register: int, bits: bytes) -> bytes:
    """Leave only some bits of a register."""
    return _express(
        "bitwise",
        number(1, register),
        number(2, register),
        number(3, len(bits)),
        nest(4, attribute(_VALUE, bits)),
        nest(5, attribute(_VALUE, bytes(len(bits)))),
    )


def equal(register: int, value: bytes) -> bytes:
    """Continue only if a register is `value`."""
    return _express("cmp", number(1, register), number(2, 0), nest(3, attribute(_VALUE, value)))


def differs(register: int, value: bytes) -> bytes:
    """Continue only if a register is not `value`."""
    return _express("cmp", number(1, register), number(2, 1), nest(3, attribute(_VALUE, value)))


def is_family(family: socket.AddressFamily) -> bytes:
    """Continue only with a packet of this family."""
    return load_meta(_FAMILY, FIRST) + equal(FIRST, bytes([family]))


def judge_marked(mark: int, verdict: int) -> bytes:
    """End the chain with ACCEPT or DROP for a packet that has this mark."""
    return load_meta(MARK, FIRST) + equal(FIRST, struct.pack("=I", mark)) + judge(verdict)


def drop_unless_root() -> bytes:
    """Drop a packet whose socket belongs to another user than root."""
    return load_meta(_USER, FIRST) + differs(FIRST, bytes(4)) + judge(DROP)


def judge(verdict: int) -> bytes:
    """End the chain with ACCEPT or DROP."""
    return _express("immediate", number(1, 0), nest(2, nest(2, number(1, verdict))))


def set_mark(register: int) -> bytes:
    """Mark the packet with the value of a register."""
    return _express("meta", number(3, register), number(2, MARK))


def look_up(name: str, identity: int, register: int) -> bytes:
    """Set FIRST to a map's value for the key in a register; continue only after a match."""
    return _express(
        "lookup", string(1, name), number(2, register), number(3, FIRST), number(4, identity)
    )

# SPDX-License-Identifier: GPL-2.0-or-later
"""The ports and connections that programs of this node have at the cluster's addresses."""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection, Iterator, Mapping, Set

from ssi.common.addresses import pack
from ssi.node.base.netlink import Netlink, read_attributes
from ssi.node.cluster.state.listeners import (
    ALL,
    ALL_IPV4,
    ALL_IPV6,
    MAX_PORTS,
    Port,
    Ports,
    Protocol,
)

_SOCK_DIAG = 4

# The older question is about both families at once.
_TCP, _ASK_TCP = 18, struct.Struct("=BBBx48sII")
_BY_FAMILY, _ASK = 20, struct.Struct("=BBBxI48s")
_REPLY = struct.Struct(">BxxxHH16s16s")
"""The beginning of an answer: the family, ports and addresses of both ends."""
_MORE = 72
"""So long is an answer without attributes."""
_IPV6_ONLY = 11

_LISTENS, _UNCONNECTED, _ENDED = 1 << 10, 1 << 7, 1 << 6
_CONNECTED = (1 << 13) - 1 & ~(_LISTENS | _UNCONNECTED | _ENDED)
_MAPPED = bytes(10) + b"\xff\xff"

PORTS = struct.Struct(">HH")
"""The client's port and the port of the cluster address. A packed connection is the client's
address followed by these ports."""


def _shorten(family: int, address: bytes) -> bytes:
    return address[:4] if family == socket.AF_INET else address.removeprefix(_MAPPED)


def _find_place(bound: bytes, more: bytes, names: Mapping[bytes, str]) -> str | None:
    """Return where a socket listens: at one of `names`, at all addresses, or at all of a kind."""
    if any(bound):
        return names.get(bound)
    if len(bound) == 4:
        return ALL_IPV4
    return ALL_IPV6 if read_attributes(more).get(_IPV6_ONLY) == b"\1" else ALL


def _merge(places: set[str]) -> list[str]:
    """Return the fewest places that say where programs listen."""
    return [ALL] if ALL in places or places >= {ALL_IPV4, ALL_IPV6} else sorted(places)


def merge_ports(now: Ports, before: Ports, frozen: Set[Port]) -> Ports:
    """Return the ports as they are `now`, but the `frozen` ones as they were `before`."""
    merged = {
        place: {*now.get(place, ())} - frozen | {*before.get(place, ())} & frozen
        for place in {*now, *before}
    }
    return {place: tuple(sorted(ports)) for place, ports in merged.items() if ports}


class Sockets(Netlink):
    """The kernel's list of this node's sockets; the methods raise OSError."""

    def __init__(self) -> None:
        super().__init__(_SOCK_DIAG)

    def _ask_tcp(self, states: int) -> Iterator[tuple[int, bytes, int, bytes, bytes]]:
        """Yield port and address of each TCP socket, and of its other end, and its attributes."""
        for reply in self.dump(_TCP, _ASK_TCP.pack(0, 0, 0, bytes(48), states, 0)):
            family, port, other, bound, peer = _REPLY.unpack_from(reply)
            yield port, _shorten(family, bound), other, _shorten(family, peer), reply[_MORE:]

    def _list_udp(self) -> Iterator[tuple[int, bytes]]:
        """Yield port and address of each UDP socket that is not connected."""
        for asked in socket.AF_INET, socket.AF_INET6:
            question = _ASK.pack(asked, socket.IPPROTO_UDP, 0, _UNCONNECTED, bytes(48))
            for reply in self.dump(_BY_FAMILY, question):
                family, port, _, bound, _ = _REPLY.unpack_from(reply)
                yield port, _shorten(family, bound)

    def find_ports(self, addresses: Collection[str]) -> Ports:
        """Return the lowest ports of these addresses on which programs listen.

        A UDP socket that is bound to no address answers from its node's address, and does not
        count.
        """
        names = {pack(address): address for address in addresses}
        found: dict[Port, set[str]] = {}
        for number, bound in self._list_udp():
            if bound in names:
                found.setdefault(Port(Protocol.UDP, number), set()).add(names[bound])
        for number, bound, _, _, more in self._ask_tcp(_LISTENS):
            if (place := _find_place(bound, more, names)) is not None:
                found.setdefault(Port(Protocol.TCP, number), set()).add(place)
        listed = [(port, place) for port in sorted(found) for place in _merge(found[port])]
        ports: dict[str, tuple[Port, ...]] = {}
        for port, place in listed[:MAX_PORTS]:
            ports[place] = (*ports.get(place, ()), port)
        return ports

    def list_connections(self, address: str) -> list[bytes]:
        """Return the TCP connections that programs have at an address."""
        own = pack(address)
        return [
            peer + PORTS.pack(other, port)
            for port, bound, other, peer, _ in self._ask_tcp(_CONNECTED)
            if bound == own and len(peer) == len(own)
        ]

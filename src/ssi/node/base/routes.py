# SPDX-License-Identifier: GPL-2.0-or-later
"""The addresses, routes and rules of this node's kernel, by netlink."""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Iterator

from ssi.common.addresses import is_ipv6, pack
from ssi.common.wire import Value
from ssi.node.base.netlink import CREATE, EXCLUSIVE, REPLACE, Netlink, attribute, read_attributes

LOCAL, LOCAL_PREFERENCE = 255, 1000
"""The kernel's own table, of this node's addresses, and the place of its rule."""
MAIN = 254

_NEW_ADDRESS, _DELETE_ADDRESS, _GET_ADDRESS = 20, 21, 22
_NEW_ROUTE, _DELETE_ROUTE, _NEW_NEIGHBOUR, _NEW_RULE, _DELETE_RULE = 24, 25, 28, 32, 33

# Heads and attributes of addresses,
_ADDRESS = struct.Struct("=BBBBI")
_AT, _OWN, _TIMES = 1, 2, 6
_UNCHECKED = 2
_NOT_PREFERRED = struct.pack("=IIII", 0, 0xFFFFFFFF, 0, 0)
# of routes and rules,
_ROUTE = struct.Struct("=BBBBBBBBI")
_TARGET, _SOURCE, _OUT, _GATEWAY, _FROM, _TABLE = 1, 2, 4, 5, 7, 15
_DEVICE, _PREFERENCE, _MARK, _PROTOCOL = 3, 6, 10, 22
_NAMED, _BY_DAEMON, _TO_TABLE, _BLACKHOLE = 252, 4, 1, 6
_ANYWHERE, _ON_LINK, _HERE, _WHEREVER = 0, 253, 254, 255
_UNICAST, _OF_NODE = 1, 2
# of neighbours.
_NEIGHBOUR = struct.Struct("=BxxxIHBB")
_PERMANENT = 0x80


def _family(address: str) -> int:
    return socket.AF_INET6 if is_ipv6(address) else socket.AF_INET


def _number(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack("=I", value))


def _split(network: str) -> tuple[int, bytes, int]:
    """Return family, address and length of the prefix of ``ADDRESS[/LENGTH]``."""
    address, _, length = network.partition("/")
    packed = pack(address)
    return _family(address), packed, int(length or 8 * len(packed))


class Rule(Value):
    """Selects the table in which a route is looked up; the lowest preference comes first."""

    preference: int
    table: int
    """0: the rule drops the packets."""
    is_ipv6: bool
    source: str = ""
    target: str = ""
    """Matches packets that this node itself sends."""
    mark: int = 0
    """Matches packets that have this mark."""
    protocol: int = 0

    def pack(self) -> bytes:
        """Return the rule as a message."""
        lengths = (8 * len(pack(end)) if end else 0 for end in (self.target, self.source))
        family = socket.AF_INET6 if self.is_ipv6 else socket.AF_INET
        action = _TO_TABLE if self.table else _BLACKHOLE
        return (
            _ROUTE.pack(family, *lengths, 0, _NAMED, 0, 0, action, 0)
            + _number(_TABLE, self.table)
            + _number(_PREFERENCE, self.preference)
            + (attribute(_TARGET, pack(self.target)) if self.target else b"")
            + (attribute(_SOURCE, pack(self.source)) if self.source else b"")
            + (attribute(_DEVICE, b"lo\0") if self.target else b"")
            + (_number(_MARK, self.mark) if self.mark else b"")
            + (attribute(_PROTOCOL, bytes([self.protocol])) if self.protocol else b"")
        )


class Routes(Netlink):
    """Changes addresses, routes and rules; raises OSError.

    Adding an existing entry, or deleting a missing entry, is not an error.
    """

    def __init__(self) -> None:
        super().__init__(socket.NETLINK_ROUTE)

    def _add(self, kind: int, *parts: bytes, flags: int = CREATE | EXCLUSIVE) -> None:
        with contextlib.suppress(FileExistsError):
            self.ask(kind, b"".join(parts), flags)

    def _delete(self, kind: int, *parts: bytes) -> None:
        with contextlib.suppress(OSError):
            self.ask(kind, b"".join(parts))

    # -- addresses -----------------------------------------------------------------------------

    def list_single(self, *devices: str) -> Iterator[str]:
        """Yield the addresses of these interfaces that are alone in their networks."""
        indexes = {socket.if_nametoindex(device) for device in devices}
        for payload in self.dump(_GET_ADDRESS, _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0)):
            family, length, _, _, index = _ADDRESS.unpack_from(payload)
            packed = read_attributes(payload[_ADDRESS.size :]).get(_AT, b"")
            if index in indexes and length == 8 * len(packed):
                yield socket.inet_ntop(family, packed)

    def list_ipv4(self) -> Iterator[tuple[str, str]]:
        """Yield each interface with each of its IPv4 addresses, as ``ADDRESS/LENGTH``."""
        for payload in self.dump(_GET_ADDRESS, _ADDRESS.pack(socket.AF_INET, 0, 0, 0, 0)):
            _, length, _, _, index = _ADDRESS.unpack_from(payload)
            packed = read_attributes(payload[_ADDRESS.size :])[_OWN]
            yield socket.if_indextoname(index), f"{socket.inet_ntoa(packed)}/{length}"

    def _describe(self, address: str, device: str) -> bytes:
        family, packed, length = _split(address)
        # Other nodes have the address too.
        head = _ADDRESS.pack(family, length, _UNCHECKED, _ANYWHERE, socket.if_nametoindex(device))
        return head + attribute(_OWN, packed) + attribute(_AT, packed)

    def add_address(self, address: str, device: str) -> None:
        """Add an address to an interface; no program connects from the address by default."""
        # IPv4 takes the first address of an interface anyway.
        times = attribute(_TIMES, _NOT_PREFERRED) if is_ipv6(address) else b""
        self._add(_NEW_ADDRESS, self._describe(address, device), times)

    def delete_address(self, address: str, device: str) -> None:
        """Remove an address from an interface."""
        self._delete(_DELETE_ADDRESS, self._describe(address, device))

    # -- routes --------------------------------------------------------------------------------

    def set_route(
        self,
        network: str,
        device: str,
        table: int,
        *,
        source: str = "",
        gateway: str = "",
        here: bool = False,
    ) -> None:
        """Set a table's route to `network` by an interface; `here`: the route is to this node."""
        family, packed, length = _split(network)
        kind, scope = (_OF_NODE, _HERE) if here else (_UNICAST, _ANYWHERE if gateway else _ON_LINK)
        self._add(
            _NEW_ROUTE,
            _ROUTE.pack(family, length, 0, 0, _NAMED, _BY_DAEMON, scope, kind, 0),
            _number(_TABLE, table),
            _number(_OUT, socket.if_nametoindex(device)),
            attribute(_TARGET, packed) if length else b"",
            attribute(_FROM, pack(source)) if source else b"",
            attribute(_GATEWAY, pack(gateway)) if gateway else b"",
            flags=CREATE | REPLACE,
        )

    def delete_route(self, network: str, table: int) -> None:
        """Remove a table's route to `network`."""
        family, packed, length = _split(network)
        head = _ROUTE.pack(family, length, 0, 0, _NAMED, 0, _WHEREVER, 0, 0)
        self._delete(_DELETE_ROUTE, head, _number(_TABLE, table), attribute(_TARGET, packed))

    def set_neighbour(self, address: str, mac: str, device: str) -> None:
        """Add a permanent neighbour entry for an address."""
        index = socket.if_nametoindex(device)
        self._add(
            _NEW_NEIGHBOUR,
            _NEIGHBOUR.pack(_family(address), index, _PERMANENT, 0, 0),
            attribute(_TARGET, pack(address)),
            attribute(_SOURCE, bytes.fromhex(mac.replace(":", ""))),
            flags=CREATE | REPLACE,
        )

    # -- rules ---------------------------------------------------------------------------------

    def add_rule(self, rule: Rule) -> None:
        """Add a rule."""
        self._add(_NEW_RULE, rule.pack())

    def delete_rule(self, rule: Rule) -> None:
        """Delete a rule."""
        self._delete(_DELETE_RULE, rule.pack())

    def defer_local(self, *, ipv6: bool) -> None:
        """Let rules below LOCAL_PREFERENCE divert packets that have an address of this node."""
        self.add_rule(Rule(LOCAL_PREFERENCE, LOCAL, ipv6))
        self.delete_rule(Rule(0, LOCAL, ipv6))

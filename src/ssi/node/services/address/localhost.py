# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster-wide localhost: tells the kernel which node serves each port and socket in /run.

The kernel does the forwarding (image/kernel/patches/localhost.patch), even while ssid is down.
"""

from __future__ import annotations

import enum
import fcntl
import logging
import os
import struct
from collections.abc import Collection, Iterator, Mapping, Sequence, Set

from ssi.common import uapi
from ssi.common.addresses import LOOPBACKS, is_ipv6, loopback_alias, node_address, pack
from ssi.common.wire import Value
from ssi.node.base import features, unversioned
from ssi.node.base.routes import RT_TABLE_LOCAL, RT_TABLE_MAIN, Routes
from ssi.node.cluster.state.listeners import EVERY_PORT, Port, Protocol, share_ports
from ssi.node.cluster.state.state import State
from ssi.node.objects.connections import sockets
from ssi.node.objects.connections.clients import DEVICE
from ssi.node.objects.connections.connection import MAPPED, find_node
from ssi.node.services.address.interface import LOOPBACK, SYSCTL
from ssi.node.services.address.named import choose_detours

logger = logging.getLogger(__name__)

MOVING = uapi.LOCALHOST_MOVING
"""A value in place of a node number, which makes the kernel block the port's clients."""


class Mark(enum.IntEnum):
    """A flag for a TCP port in the kernel's table. The first three concern quiet listeners."""

    TOLD = uapi.LOCALHOST_TOLD
    """The port is watched: the kernel must tell ssid about each new listener immediately."""
    TRUSTED = uapi.LOCALHOST_TRUSTED
    """The table lists all servers of the port."""
    BALANCED = uapi.LOCALHOST_BALANCED
    """A client of the cluster addresses of one address family causes no miss on this node."""
    NAMED = uapi.LOCALHOST_NAMED
    HOSTED = uapi.LOCALHOST_HOSTED
    """The port's unit has the host name of one node, and runs on another."""


class News(Value):
    """The kernel's report of changed servers and of waiting callers, read from its device."""

    changed: int
    """The number of the last change of servers."""
    awaited: int
    """The number of the last change whose caller waits."""
    missed: Set[int] = frozenset()
    """The ports for which clients wait."""


def parse_news(data: bytes) -> News:
    """Return the news; a kernel without quiet listeners sends only the counts."""
    changed, awaited, *missed = uapi.localhost_news.unpack(
        data.ljust(uapi.localhost_news.size, b"\0")
    )
    return News(changed, awaited, {*missed} - {0})


Balanced = Mapping[str, Set[int]]
"""For each cluster address, the ports that may be quiet and that IPVS forwards to a server."""

Marked = tuple[Mark, int, bool]
"""A mark, its port, and whether the mark is for IPv6."""


def choose_marks(state: State, own: int, trusted: Set[int], balanced: Balanced) -> Iterator[Marked]:
    """Yield the marks for the kernel of node `own`."""
    yield from ((Mark.TOLD, port, False) for port in state.listeners.find_told(state.view))
    yield from ((Mark.TRUSTED, port, False) for port in trusted)
    for ipv6 in False, True:
        if state.view.init_node != own:
            yield Mark.BALANCED, EVERY_PORT, ipv6
        elif each := [{*ports} for address, ports in balanced.items() if is_ipv6(address) == ipv6]:
            yield from ((Mark.BALANCED, port, ipv6) for port in set.intersection(*each))


def choose_servers(state: State, own: int, address: str) -> Iterator[tuple[Port, int]]:
    """Yield each port of a loopback address, and its server if node `own` itself has none."""
    leaving: dict[int, set[Port]] = {}
    for one in state.listeners.list_living(state.view):
        leaving.setdefault(one.node, set()).update(one.leaving)
    # A port is queued for both families, although its server may listen on only one.
    servers: dict[Port, set[int]] = {port: set() for port in leaving.get(own, ())}
    servers |= state.listeners.find_nodes(state.view, address)
    for port, nodes in servers.items():
        staying = {node for node in nodes if port not in leaving[node]}
        # The source node queues its own clients' packets until the migration has ended.
        if not staying or port in leaving.get(own, ()):
            yield port, MOVING
        elif others := staying - {own}:
            yield port, min(others)


def _pack_port(
    port: int, node: int = 0, mark: int = 0, *, udp: bool = False, ipv6: bool = False
) -> int:
    return (
        port << uapi.LOCALHOST_PORT_SHIFT
        | mark << uapi.LOCALHOST_MARK_SHIFT
        | udp << uapi.LOCALHOST_UDP_SHIFT
        | ipv6 << uapi.LOCALHOST_IPV6_SHIFT
        | node
    )


def render_table(
    state: State, own: int, addresses: Collection[str], marks: Iterator[Marked], *, has_quiet: bool
) -> bytes:
    """Return the table for the kernel of node `own`; `addresses` are the cluster's."""
    ports = [
        _pack_port(port.number, node, udp=port.protocol is Protocol.UDP, ipv6=is_ipv6(address))
        for address in LOOPBACKS
        for port, node in choose_servers(state, own, address)
    ]
    ports += (_pack_port(port, mark=mark, ipv6=ipv6) for mark, port, ipv6 in marks)
    for port, (named, node) in choose_detours(state).items():
        ports += _pack_port(port, named, Mark.NAMED), _pack_port(port, node, Mark.HOSTED)
    ports.sort()
    reported = state.listeners.find(own, state.view.boot_of(own)).ports
    room = max(0, share_ports(state.view) - sum(map(len, reported.values())))
    others = (one for one in state.listeners.list_living(state.view) if one.node != own)
    paths = sorted((path, one.node) for one in others for path in one.paths)
    prefix = pack(loopback_alias(own, ipv6=True))[:12]
    head = uapi.localhost_table.pack(own, len(addresses), len(ports), room, prefix)
    return b"".join(
        (
            head if has_quiet else unversioned.drop_room(head),
            *((MAPPED + pack(address))[-16:] for address in addresses),
            struct.pack(f"={len(ports)}I", *ports),
            *(bytes([node]) + os.fsencode(path) + b"\0" for path, node in paths),
        )
    )


class Localhost:
    """The device /dev/localhost, through which ssid writes the table and reads `News`."""

    def __init__(self, node: int, interface: str, initial: Sequence[str]) -> None:
        """`initial` are the addresses that the cluster was started with. Raises OSError."""
        self._node = node
        self._interface = interface
        self._initial = initial
        self._written: object = None
        self._living: frozenset[int] | None = None
        (SYSCTL / "conf" / interface / "route_localnet").write_text("1")
        with Routes() as line:
            line.add_address(loopback_alias(node, ipv6=True), LOOPBACK)
        self.fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC)
        """Becomes readable when `read_news` has something new."""
        self.read_news()  # the kernel takes the last reader for the daemon

    def close(self) -> None:
        """Close the device. The table stays in force, and new servers stop waiting for ssid."""
        os.close(self.fd)

    def read_news(self) -> News:
        """Return the news, without waiting."""
        return parse_news(os.read(self.fd, uapi.localhost_news.size))

    def release(self, change: int, *, is_full: bool) -> None:
        """Let the servers up to this change return from listen() or bind(), or fail there."""
        fcntl.ioctl(self.fd, uapi.LOCALHOST_FULL if is_full else uapi.LOCALHOST_REPORTED, change)

    def update(self, state: State, trusted: Set[int], balanced: Balanced) -> None:
        """Update the kernel's table and routes to match `state`."""
        nodes = state.view.boots, state.view.init_node, share_ports(state.view)
        wanted = state.listeners, nodes, state.addresses, trusted, balanced, choose_detours(state)
        if wanted == self._written:
            return
        living = frozenset(state.view.alive)
        try:
            self._add_routes(living - (self._living or set()) - {self._node})
            addresses = state.addresses.find_all(self._initial)
            marks = choose_marks(state, self._node, trusted, balanced)
            table = render_table(
                state, self._node, addresses, marks, has_quiet=bool(features.QUIET)
            )
            os.write(self.fd, table)
            if self._living is None or self._living - living:
                _end_orphans(living)
        except OSError as error:
            logger.error("cannot update the forwarding of localhost: %s", error)
        else:
            self._written, self._living = wanted, living

    def _add_routes(self, nodes: Collection[int]) -> None:
        if not nodes:
            return
        with Routes() as line:
            for node in nodes:
                # IPv4 has all of 127/8 in the table of local addresses, which comes first.
                for ipv6, table in (False, RT_TABLE_LOCAL), (True, RT_TABLE_MAIN):
                    line.set_route(
                        loopback_alias(node, ipv6=ipv6),
                        self._interface,
                        table,
                        source=loopback_alias(self._node, ipv6=ipv6),
                        gateway=node_address(node, ipv6=ipv6),
                    )


def _end_orphans(living: Collection[int]) -> None:
    """Reset the connections to lost nodes: clients of localhost do not expect a silent peer."""
    sockets.destroy(
        [
            one
            for _, one in sockets.list_all(sockets.CONNECTED)
            if (node := find_node(one.other))
            and node not in living
            and one.other == loopback_alias(node, ipv6=is_ipv6(one.other))
        ]
    )

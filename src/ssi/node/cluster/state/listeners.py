# SPDX-License-Identifier: GPL-2.0-or-later
"""Replicated state: which nodes listen on cluster addresses, on localhost, and in /run."""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Mapping
from typing import Annotated

from ssi.common import uapi
from ssi.common.addresses import is_ipv6
from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Record
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.view import View

MAX_PORTS, ALL_PORTS = 1000, 12_700
"""The limits for one node and for all nodes. Each node saves all ports at each change."""

PORTS_PER_PATH = 10
"""A node's limit for sockets in /run is its limit for ports divided by this number."""

QUIET_PORTS = uapi.LOCALHOST_QUIET_PORTS
"""A TCP listener with a kernel-assigned port from here up may go unreported (localhost.patch)."""

MAX_WATCHED = 16
EVERY_PORT = 0
"""Represents all ports from QUIET_PORTS up."""

ALL, ALL_IPV4, ALL_IPV6 = "", "0.0.0.0", "::"
"""Wildcards for all cluster addresses, or all addresses of one family."""

PortNumber = Annotated[int, range(1, 2**16)]


class Protocol(enum.StrEnum):
    """The protocols that the director balances."""

    TCP = "tcp"
    UDP = "udp"


@dataclasses.dataclass(frozen=True, slots=True, order=True)
class Port:
    """A protocol and port number."""

    protocol: Protocol
    number: PortNumber

    @property
    def may_be_quiet(self) -> bool:
        """Whether a listener on this port may be missing in the state."""
        return self.protocol is Protocol.TCP and self.number >= QUIET_PORTS


Ports = Mapping[str, tuple[Port, ...]]
"""Ports by address or wildcard."""

NamedPorts = tuple[tuple[PortNumber, NodeNumber], ...]
"""TCP ports, each with the node whose host name the server sees."""


def share_ports(view: View) -> int:
    """Return how many ports each living node may have."""
    return min(MAX_PORTS, ALL_PORTS // max(1, len(view.alive)))


class Listening(Record):
    """The ports and sockets on which one node listens. `boot` is the node's boot ID."""

    node: NodeNumber
    boot: str
    ports: Ports
    leaving: tuple[Port, ...] = ()
    """The ports of processes that are moving away."""
    paths: tuple[str, ...] = ()
    """The Unix sockets in the node's /run."""
    named: NamedPorts = ()

    def __post_init__(self) -> None:
        """Raise ProtocolError if there are too many ports."""
        if (count := sum(map(len, self.ports.values()))) > MAX_PORTS:
            raise ProtocolError(f"node{self.node} listens on {count} ports")


class Watcher(Record):
    """A node that must learn immediately of each listener on certain ports."""

    node: NodeNumber
    boot: str
    ports: tuple[int, ...]


class Listeners(Record):
    """The listening ports of all nodes, and the nodes that watch ports."""

    nodes: tuple[Listening, ...] = ()
    watchers: tuple[Watcher, ...] = ()

    def find(self, node: int, boot: str) -> Listening:
        """Return the ports of a node in the given boot."""
        found = (one for one in self.nodes if (one.node, one.boot) == (node, boot))
        return next(found, Listening(node, boot, {}))

    def list_living(self, view: View) -> list[Listening]:
        """Return the ports of the living nodes."""
        return [one for one in self.nodes if view.is_alive(one.node, one.boot)]

    def list_watchers(self, view: View) -> list[Watcher]:
        """Return the watchers whose nodes are alive."""
        return [one for one in self.watchers if view.is_alive(one.node, one.boot)]

    def find_told(self, view: View) -> set[int]:
        """Return the ports from QUIET_PORTS up on which every listener must be reported."""
        served = {
            port.number
            for one in self.list_living(view)
            for ports in (*one.ports.values(), one.leaving)
            for port in ports
            if port.may_be_quiet
        }
        return served.union(*(one.ports for one in self.list_watchers(view)))

    def find_nodes(self, view: View, address: str) -> dict[Port, set[int]]:
        """Return the nodes that listen at an address, by ports."""
        found: dict[Port, set[int]] = {}
        for one in self.list_living(view):
            for place in ALL, ALL_IPV6 if is_ipv6(address) else ALL_IPV4, address:
                for port in one.ports.get(place, ()):
                    found.setdefault(port, set()).add(one.node)
        return found


class Listen(Operation[Listeners], kind="listen"):
    """Replace the ports of a node."""

    node: NodeNumber
    boot: str
    ports: Ports
    leaving: tuple[Port, ...] = ()
    paths: tuple[str, ...] = ()
    named: NamedPorts = ()

    def apply(self, now: Listeners, view: View) -> Listeners:
        its = Listening(self.node, self.boot, self.ports, self.leaving, self.paths, self.named)
        own = [its] if self.ports or self.leaving or self.paths or self.named else []
        others = (one for one in now.list_living(view) if one.node != self.node)
        return Listeners((*others, *own), now.watchers)


class Watch(Operation[Listeners], kind="watch"):
    """Replace the ports that a node watches."""

    node: NodeNumber
    boot: str
    ports: frozenset[Annotated[int, range(2**16)]]

    def apply(self, now: Listeners, view: View) -> Listeners:
        if len(self.ports) > MAX_WATCHED:
            raise ProtocolError(f"node{self.node} watches {len(self.ports)} ports")
        own = [Watcher(self.node, self.boot, tuple(sorted(self.ports)))] if self.ports else []
        others = (one for one in now.list_watchers(view) if one.node != self.node)
        return Listeners(now.nodes, (*others, *own))

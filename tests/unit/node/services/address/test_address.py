# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's address: the kernel's list of sockets, and the orders to its balancer."""

from __future__ import annotations

import socket

import pytest

from ssi.common.addresses import NETWORK6, pack
from ssi.common.errors import ProtocolError
from ssi.node.cluster.state.listeners import (
    ALL,
    ALL_IPV4,
    ALL_IPV6,
    MAX_PORTS,
    Listen,
    Listeners,
    Port,
    Protocol,
)
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.services.address.ipvs import Dest, parse_table
from ssi.node.services.address.ports import PORTS, find_ports, list_connections
from ssi.node.services.address.served import WEIGHT, choose_dests
from ssi.node.services.leveller.choice import Load
from support.operations import transmit

OWN, OTHER, OWN6 = "127.0.50.200", "127.0.50.201", "::1"

TABLE = """\
IP Virtual Server version 1.2.1 (size=512)
Prot LocalAddress:Port Scheduler Flags
  -> RemoteAddress:Port Forward Weight ActiveConn InActConn
TCP  C0A832C8:1B58 wlc
  -> C0A83203:1B58      Route   20     2          9
  -> C0A83202:1B58      Route   0      1          0
UDP  C0A832C8:0035 wlc
TCP  [fd98:6bff:c543:0000:0000:0000:0000:0200]:1B58 wlc
  -> [fd98:6bff:c543:0000:0000:0000:0000:0112]:1B58      Route   20     1          0
TCP  C0A832C9:0016 wlc
  -> C0A83201:0016      Route   20     0          0
"""


def tcp(number: int) -> Port:
    return Port(Protocol.TCP, number)


def test_reads_the_table() -> None:
    assert parse_table(TABLE, "192.168.50.200") == {
        tcp(7000): {3: Dest(20, 11), 2: Dest(0, 1)},
        Port(Protocol.UDP, 53): {},
    }
    assert parse_table(TABLE, f"{NETWORK6}200") == {tcp(7000): {112: Dest(20, 1)}}


def finds(port: Port, *, at: str) -> bool:
    return port in find_ports([OWN, OTHER, OWN6]).get(at, ())


@pytest.mark.parametrize(
    ("bound", "at", "target"),
    [
        ("", ALL_IPV4, OWN),
        (OWN, OWN, OWN),
        (OTHER, OTHER, OTHER),
        ("::", ALL, OWN),
        ("::", ALL, OWN6),
        ("::", ALL_IPV6, OWN6),
        (OWN6, OWN6, OWN6),
    ],
)
def test_finds_listeners(bound: str, at: str, target: str) -> None:
    family = socket.AF_INET6 if ":" in bound else socket.AF_INET
    with socket.create_server((bound, 0), family=family, dualstack_ipv6=at == ALL) as server:
        port = server.getsockname()[1]
        assert finds(tcp(port), at=at)
        with socket.create_connection((target, port)) as client:
            there, _ = server.accept()
            with there:
                address, client_port = client.getsockname()[:2]
                packed = pack(address) + PORTS.pack(client_port, port)
                for own in OWN, OTHER, OWN6:
                    assert (packed in list_connections(own)) is (own == target)
    assert not finds(tcp(port), at=at)


def test_two_servers_for_both_kinds_are_as_one() -> None:
    with socket.create_server(("", 0)) as server:
        port = server.getsockname()[1]
        assert finds(tcp(port), at=ALL_IPV4)
        with socket.create_server(("::", port), family=socket.AF_INET6):
            assert finds(tcp(port), at=ALL)


def test_other_addresses_do_not_count() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = tcp(server.getsockname()[1])
        assert not any(port in ports for ports in find_ports([OWN]).values())
    for bound, own in ("", OWN), (OWN, OWN), ("::", OWN6), (OWN6, OWN6):
        family = socket.AF_INET6 if ":" in bound else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as server:
            server.bind((bound, 0))
            port = Port(Protocol.UDP, server.getsockname()[1])
            assert finds(port, at=own) is (bound == own)


def test_a_busier_node_gets_less_weight() -> None:
    loads = {1: Load(0.0, 1, 1.0, 100, 100), 2: Load(4.0, 1, 1.0, 100, 100)}
    living = frozenset({1, 2, 3})
    assert choose_dests({1, 2, 3}, living, loads, {}) == {1: WEIGHT, 2: WEIGHT // 4, 3: WEIGHT}
    # A small change is ignored.
    assert choose_dests({1}, living, loads, {1: Dest(WEIGHT - 2)}) == {1: WEIGHT - 2}


def test_a_former_listener_keeps_connections_while_its_node_lives() -> None:
    now = {1: Dest(20, 3), 2: Dest(20, 0), 3: Dest(20, 3)}
    assert choose_dests(set(), frozenset({1, 2}), {}, now) == {1: 0}


def test_the_dead_do_not_listen() -> None:
    view = View(nodes={n: Node(NodeState.UP, f"life{n}", 0.0) for n in (1, 2)})

    def tell(listeners: Listeners, node: int, *ports: dict[str, str | int]) -> Listeners:
        at = {ALL: [*ports[:1]], OWN: [*ports[1:]]}
        return transmit(Listen(node, f"life{node}", at)).apply(listeners, view)

    first, second, third = ({"protocol": "tcp", "number": number} for number in (80, 81, 82))
    listeners = tell(tell(Listeners(), 1, first, second), 2, first, third)
    assert listeners.find_nodes(view, OWN) == {tcp(80): {1, 2}, tcp(81): {1}, tcp(82): {2}}
    assert listeners.find_nodes(view, OTHER) == {tcp(80): {1, 2}}
    again = View(nodes={**view.nodes, 2: Node(NodeState.COMINGUP, "another", 0.0)})
    assert listeners.find_nodes(again, OWN) == {tcp(80): {1}, tcp(81): {1}}
    with pytest.raises(ProtocolError, match="listens on"):
        tell(listeners, 1, *[first] * (MAX_PORTS + 1))
    for wrong in {"number": 0}, {"number": 70000}, {"protocol": "sctp"}:
        with pytest.raises(ProtocolError):
            tell(listeners, 1, {**first, **wrong})

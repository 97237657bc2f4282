# SPDX-License-Identifier: GPL-2.0-or-later
"""The aliases, the kernel's table of servers, and the name in /etc/hosts."""

from __future__ import annotations

import ipaddress

import pytest

from ssi.common.addresses import LOOPBACKS, is_ipv6, loopback_alias, pack
from ssi.common.nodes import MAX_NODE
from ssi.node.cluster.state.listeners import ALL, Listeners, Listening, Port, Protocol
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.services.address.hosts import add_name
from ssi.node.services.address.localhost import MOVING, choose_servers

PORT = Port(Protocol.TCP, 80)


@pytest.mark.parametrize("address", LOOPBACKS)
def test_an_alias_has_the_checksum_of_the_loopback(address: str) -> None:
    for node in range(1, MAX_NODE + 1):
        alias = loopback_alias(node, ipv6=is_ipv6(address))
        assert (int.from_bytes(pack(alias)) - int.from_bytes(pack(address))) % 0xFFFF == 0
        assert alias == str(ipaddress.ip_address(alias)), "as the kernel's reports are written"


@pytest.mark.parametrize(
    ("serving", "leaving", "chosen"),
    [
        ({2, 3}, set(), [2, 3, 2]),
        ({2}, {2}, [MOVING] * 3),
        ({2, 3}, {2}, [3, MOVING, None]),
        ({3}, {2}, [3, MOVING, None]),
    ],
)
def test_chooses_a_server(serving: set[int], leaving: set[int], chosen: list[int | None]) -> None:
    nodes = 1, 2, 3
    view = View(nodes={n: Node(NodeState.UP, "life", 0.0) for n in nodes})
    listeners = Listeners(
        tuple(
            Listening(n, "life", {ALL: (PORT,) * (n in serving)}, (PORT,) * (n in leaving))
            for n in nodes
        )
    )
    state = State(view=view, listeners=listeners)
    assert [dict(choose_servers(state, n, "::1")).get(PORT) for n in nodes] == chosen


def test_the_name_follows_the_address_but_yields_to_a_user() -> None:
    plain = b"127.0.0.1 localhost # not the cluster"
    first = add_name(plain, "192.168.50.200")
    assert first.splitlines()[1].startswith(b"192.168.50.200 cluster #")
    assert add_name(first + b"::1 more", "192.168.50.200") == first + b"::1 more"
    assert add_name(first, "192.168.50.201") == first.replace(b".200", b".201")
    assert add_name(first + b"10.0.0.1 a cluster", "::") == plain + b"\n10.0.0.1 a cluster\n"

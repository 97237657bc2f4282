# SPDX-License-Identifier: GPL-2.0-or-later
"""The aliases, the kernel's table of servers, and the name in /etc/hosts."""

from __future__ import annotations

import ipaddress
import struct

import pytest

from ssi.common.addresses import LOOPBACKS, is_ipv6, loopback_alias, pack
from ssi.common.nodes import MAX_NODE
from ssi.node.cluster.state.listeners import ALL, EVERY_PORT, Listeners, Listening, Port, Protocol
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.services.address.hosts import add_name
from ssi.node.services.address.localhost import (
    MOVING,
    Mark,
    News,
    choose_marks,
    choose_servers,
    parse_news,
    render_table,
)
from ssi.node.services.address.ports import find_fleeting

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


def test_only_a_new_quiet_port_needs_a_second_scan() -> None:
    new, old, told = (Port(Protocol.TCP, number) for number in (40000, 40001, 40002))
    now = {ALL: (PORT, new, old, told, Port(Protocol.UDP, 40003))}
    assert find_fleeting(now, {ALL: (old,)}, {told.number}) == {new}
    assert not find_fleeting(now, {}, {EVERY_PORT})


def test_the_director_asks_for_a_port_that_any_address_of_the_family_lacks() -> None:
    state = State(view=View(1, {1: Node(NodeState.UP, "life", 0.0)}, 1, "life"))
    balanced = {"192.168.50.200": {40000, 40001}, "192.168.50.201": {40000}, "fd00::1": {40002}}
    marks = {(Mark.BALANCED, 40000, False), (Mark.BALANCED, 40002, True)}
    assert {*choose_marks(state, 1, set(), balanced)} == marks
    assert {port for _, port, _ in choose_marks(state, 2, set(), balanced)} == {EVERY_PORT}


def test_an_older_kernel_has_no_misses_and_a_shorter_head() -> None:
    counts = struct.pack("=QQ", 7, 5)
    assert parse_news(counts) == News(7, 5)
    assert parse_news(counts + struct.pack("=H62x", 40000)) == News(7, 5, {40000})
    prefix = pack(loopback_alias(2, ipv6=True))
    old, new = (render_table(State(), 2, (), iter(()), has_quiet=has) for has in (False, True))
    assert old == struct.pack("=III12s", 2, 0, 0, prefix)
    assert new == struct.pack("=IIII12s", 2, 0, 0, 1000, prefix)


def test_the_name_follows_the_address_but_yields_to_a_user() -> None:
    plain = b"127.0.0.1 localhost # not the cluster"
    first = add_name(plain, "192.168.50.200")
    assert first.splitlines()[1].startswith(b"192.168.50.200 cluster #")
    assert add_name(first + b"::1 more", "192.168.50.200") == first + b"::1 more"
    assert add_name(first, "192.168.50.201") == first.replace(b".200", b".201")
    assert add_name(first + b"10.0.0.1 a cluster", "::") == plain + b"\n10.0.0.1 a cluster\n"

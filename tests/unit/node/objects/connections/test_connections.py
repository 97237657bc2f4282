# SPDX-License-Identifier: GPL-2.0-or-later
"""The description of a process's sockets, and how its packets are named."""

from __future__ import annotations

import os
import socket

from ssi.node.cluster.state.listeners import Port, Protocol
from ssi.node.objects.connections import sockets
from ssi.node.objects.connections.connection import Connection, find_node, is_within
from ssi.node.services.address.ports import merge_ports


def test_a_process_that_listens_and_talks() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
        socket.socket(type=socket.SOCK_DGRAM) as datagrams,
    ):
        datagrams.bind(("127.0.0.1", 0))
        found = sockets.list_of(os.getpid())
        own = found[server.fileno()]
        assert (own.port, own.listens, own.unread) == (
            Port(Protocol.TCP, server.getsockname()[1]),
            True,
            1,
        )
        assert found[client.fileno()].ends == (*client.getsockname(), *server.getsockname())
        assert not found[client.fileno()].listens
        assert found[datagrams.fileno()].listens
        accepted, _ = server.accept()
        with accepted:
            assert sockets.list_of(os.getpid())[server.fileno()].unread == 0


def test_both_ends_of_a_connection_name_its_packets_alike() -> None:
    here = Connection("192.168.50.1", 40000, "127.0.0.1", 80)
    there = Connection("127.0.0.1", 80, "192.168.50.1", 40000)
    assert (here.going, here.coming) == (there.coming, there.going)
    assert Connection.read(here.coming) == here
    by_ipv6 = Connection("fd98:6bff:c543::12", 40000, "::1", 80)
    assert Connection.read(by_ipv6.coming) == by_ipv6
    assert find_node(by_ipv6.own) == 12


def test_an_address_identifies_its_node() -> None:
    assert [find_node(f"192.168.50.{number}") for number in (0, 1, 127, 128)] == [
        None,
        1,
        127,
        None,
    ]
    assert find_node("10.0.0.1") is None
    assert is_within("192.168.50.200")
    assert not is_within("127.0.0.1")


def test_ports_of_a_move_stay_as_last_reported() -> None:
    left, came, ended, new = (Port(Protocol.TCP, number) for number in range(1, 5))
    before = {"": (left,), "::": (ended,)}
    assert merge_ports({"": (came, new)}, before, {left, came}) == {"": (left, new)}

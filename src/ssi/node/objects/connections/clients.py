# SPDX-License-Identifier: GPL-2.0-or-later
"""Updates the kernel's table of UDP clients when a UDP server or client migrates.

A server's kernel needs this table to route answers. It records the node of each client of
localhost, and the cluster address that any other client has used (localhost.patch).
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from collections.abc import Collection, Iterable, Sequence
from typing import Annotated

from ssi.common import uapi
from ssi.common.addresses import LOOPBACKS, loopback_alias, pack
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Record
from ssi.node.base.smallfiles import closing_fd
from ssi.node.base.surviving import surviving
from ssi.node.cluster.ics.ics import Request
from ssi.node.cluster.state.listeners import Protocol
from ssi.node.objects.connections import sockets
from ssi.node.objects.connections.connection import MAPPED, Number

DEVICE = "/dev/localhost"
MAX_CLIENTS = 500
"""The number of clients that fit in one message."""

_NO_PATCH = errno.ENOENT, errno.ENOTTY
_ON_LOOPBACK = {"0.0.0.0", "::", *LOOPBACKS}


class UdpClient(Record):
    """An entry in the kernel's table of clients. A client of localhost has its node's alias."""

    address: bytes
    asked: bytes
    asked_port: Number
    """0 for a client of localhost, which may have asked any port."""
    port: Number
    age_s: Annotated[int, range(2**32)]


class AddClients(Request[None], kind="connections-clients"):
    """Asks a UDP server's node to remember these clients."""

    clients: Sequence[UdpClient]


class MoveClients(Request[None], kind="connections-clients-move"):
    """Tells a UDP server's node that the caller's clients on these ports migrate to `target`."""

    ports: Sequence[Number]
    target: NodeNumber


def _place(port: int, node: int) -> UdpClient:
    """Return the client of localhost that has `port` on `node`."""
    return UdpClient(MAPPED + pack(loopback_alias(node)), b"", 0, port, 0)


def _may_ask(one: sockets.Socket, ports: Collection[int]) -> bool:
    if one.other_port:
        return one.other_port in ports
    return one.own_port >= uapi.LOCALHOST_CLIENT_PORTS and one.own_port not in ports


def list_of(ports: Collection[int], node: int) -> list[UdpClient]:
    """Return the clients that the servers of `ports` on this node may still answer."""
    # The kernel has no record of a client on the server's own node.
    found = [
        _place(one.own_port, node)
        for _, one in sockets.list_all({Protocol.UDP: sockets.EVERY[Protocol.UDP]})
        if one.own in _ON_LOOPBACK and _may_ask(one, ports)
    ]
    return found + [one for one in _list_all() if not one.asked_port or one.asked_port in ports]


def _list_all() -> list[UdpClient]:
    with (
        surviving("list a UDP server's clients", *_NO_PATCH),
        closing_fd(os.open(DEVICE, os.O_RDWR)) as fd,
        mmap.mmap(-1, uapi.LOCALHOST_MAX_CLIENTS * uapi.localhost_client.size) as room,
    ):
        count = fcntl.ioctl(fd, uapi.LOCALHOST_LIST, room)
        listed = room[: count * uapi.localhost_client.size]
        return [UdpClient(*one) for one in uapi.localhost_client.iter_unpack(listed)]
    return []


def move(ports: Iterable[int], source: int, target: int) -> None:
    """Record the clients' new node, except for ports recorded for a third node's clients."""
    own = _place(0, source).address
    taken = {one.port for one in _list_all() if not one.asked_port and one.address != own}
    add(_place(port, target) for port in ports if port not in taken)


def add(clients: Iterable[UdpClient]) -> None:
    """Add clients to this kernel's table, unless it has newer entries for them."""
    with (
        surviving("enter a UDP server's clients", *_NO_PATCH),
        closing_fd(os.open(DEVICE, os.O_RDWR)) as fd,
    ):
        for one in clients:
            packed = uapi.localhost_client.pack(
                one.address, one.asked, one.asked_port, one.port, one.age_s
            )
            fcntl.ioctl(fd, uapi.LOCALHOST_ADD, packed)

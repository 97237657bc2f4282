# SPDX-License-Identifier: GPL-2.0-or-later
"""The clients that a UDP server's kernel remembers, so that an answer finds its way back.

The kernel knows the node of each client of localhost, and the cluster address that any other
client has asked (localhost-clients.patch). A move of either end has to renew that knowledge.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import struct
from collections.abc import Collection, Iterable, Sequence
from typing import Annotated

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
"""So many clients fit one message."""

_CLIENT = struct.Struct("=16s16sHHI")
_MAX_LISTED = 65536 + 4096
_LOCALHOST_LIST = 0x4C72
_LOCALHOST_ADD = 0x4C73
_NO_PATCH = errno.ENOENT, errno.ENOTTY
_ON_LOOPBACK = {"0.0.0.0", "::", *LOOPBACKS}
_CLIENT_PORTS = 32768
"""All nodes know an unconnected socket with a lower port as a server."""


class UdpClient(Record):
    """A client, as the kernel lists it. A client of localhost has its node's alias."""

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
    """Tells a UDP server's node that the caller's clients with these ports go to `target`."""

    ports: Sequence[Number]
    target: NodeNumber


def _place(port: int, node: int) -> UdpClient:
    """Return the client of localhost that has `port` on `node`."""
    return UdpClient(MAPPED + pack(loopback_alias(node)), b"", 0, port, 0)


def _may_ask(one: sockets.Socket, ports: Collection[int]) -> bool:
    if one.other_port:
        return one.other_port in ports
    return one.own_port >= _CLIENT_PORTS and one.own_port not in ports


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
        mmap.mmap(-1, _MAX_LISTED * _CLIENT.size) as room,
    ):
        count = fcntl.ioctl(fd, _LOCALHOST_LIST, room)
        return [UdpClient(*one) for one in _CLIENT.iter_unpack(room[: count * _CLIENT.size])]
    return []


def move(ports: Iterable[int], source: int, target: int) -> None:
    """Enter the new node of clients, unless their ports stand for a third node's clients here."""
    own = _place(0, source).address
    taken = {one.port for one in _list_all() if not one.asked_port and one.address != own}
    add(_place(port, target) for port in ports if port not in taken)


def add(clients: Iterable[UdpClient]) -> None:
    """Enter clients in this kernel, unless the kernel has later news of them."""
    with (
        surviving("enter a UDP server's clients", *_NO_PATCH),
        closing_fd(os.open(DEVICE, os.O_RDWR)) as fd,
    ):
        for one in clients:
            packed = _CLIENT.pack(one.address, one.asked, one.asked_port, one.port, one.age_s)
            fcntl.ioctl(fd, _LOCALHOST_ADD, packed)

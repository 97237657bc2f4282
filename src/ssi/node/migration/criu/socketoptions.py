# SPDX-License-Identifier: GPL-2.0-or-later
"""The options of TCP and UDP sockets that CRIU does not save. The functions raise OSError.

None of them needs a privilege. The numbers are those of Linux, as Python lacks some of the names.
"""

from __future__ import annotations

import contextlib
import functools
import socket
from collections.abc import Iterable

from ssi.node.process.device import duplicated_socket

Option = tuple[int, int, int]
"""Level, number and value."""

_IP_FOR_DATAGRAMS = {
    "RECVOPTS": 6,
    "RETOPTS": 7,
    "PKTINFO": 8,
    "MTU_DISCOVER": 10,
    "RECVERR": 11,
    "RECVTTL": 12,
    "RECVTOS": 13,
    "RECVORIGDSTADDR": 20,
    "CHECKSUM": 23,
    "RECVFRAGSIZE": 25,
    "MULTICAST_TTL": 33,
    "MULTICAST_LOOP": 34,
    "MULTICAST_ALL": 49,
}
_IPV6_FOR_ALL = {"UNICAST_HOPS": 16, "TCLASS": 67}
_IPV6_FOR_DATAGRAMS = {
    "FLOWINFO": 11,
    "MULTICAST_HOPS": 18,
    "MULTICAST_LOOP": 19,
    "MTU_DISCOVER": 23,
    "RECVERR": 25,
    "MULTICAST_ALL": 29,
    "RECVPKTINFO": 49,
    "RECVHOPLIMIT": 51,
    "RECVHOPOPTS": 53,
    "RECVRTHDR": 56,
    "RECVDSTOPTS": 58,
    "RECVPATHMTU": 60,
    "DONTFRAG": 62,
    "RECVTCLASS": 66,
    "RECVORIGDSTADDR": 74,
    "RECVFRAGSIZE": 77,
}
_SOCKET_FOR_DATAGRAMS = {"TIMESTAMP": 29, "TIMESTAMPNS": 35, "RXQ_OVFL": 40}
_UDP = {"SEGMENT": 103, "GRO": 104}
_TCP = {"SYNCNT": 7, "DEFER_ACCEPT": 9, "USER_TIMEOUT": 18, "NOTSENT_LOWAT": 25, "INQ": 36}


@functools.cache
def _list_defaults(family: int, kind: int) -> list[Option]:
    """Return the options of a new socket, as far as this kernel knows them."""
    has_ipv6 = family == socket.AF_INET6
    tables = [(socket.IPPROTO_IPV6, _IPV6_FOR_ALL if has_ipv6 else {})]
    if kind == socket.SOCK_DGRAM:
        tables += [
            (socket.SOL_SOCKET, _SOCKET_FOR_DATAGRAMS),
            (socket.IPPROTO_IP, _IP_FOR_DATAGRAMS),
            (socket.IPPROTO_IPV6, _IPV6_FOR_DATAGRAMS if has_ipv6 else {}),
            (socket.IPPROTO_UDP, _UDP),
        ]
    else:
        tables.append((socket.IPPROTO_TCP, _TCP))
    found = []
    with socket.socket(family, kind) as new:
        for level, table in tables:
            for number in table.values():
                with contextlib.suppress(OSError):
                    found.append((level, number, new.getsockopt(level, number)))
    return found


def list_changed(pid: int, fd: int) -> list[Option]:
    """Return the options of a process's socket that differ from those of a new socket."""
    with duplicated_socket(pid, fd) as one:
        if one.family not in {socket.AF_INET, socket.AF_INET6}:
            return []
        return [
            (level, number, value)
            for level, number, default in _list_defaults(one.family, one.type)
            if (value := one.getsockopt(level, number)) != default
        ]


def restore(pid: int, fd: int, options: Iterable[Option]) -> None:
    with duplicated_socket(pid, fd) as one:
        for option in options:
            one.setsockopt(*option)

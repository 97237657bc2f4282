# SPDX-License-Identifier: GPL-2.0-or-later
"""The rules that keep a node's users from the services that trust each packet.

corosync, the DLM, ssid's receipts, IPVS's sync daemon and the mirror's exports do not ask who
sends. Their ports are below 1024, so that no user can listen in their place; only the DLM, which
never closes its port while a user's program runs, has a higher port.
"""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Iterator

from ssi.common import totem
from ssi.common.addresses import MULTICAST, NETWORK, PREFIX_LENGTH
from ssi.node.base import nftables
from ssi.node.base.nftables import FIRST, IP_PROTOCOL, equal, judge, load, load_meta

HALF_PORT, ROOT_PORT = 331, 332
"""The exports of disks."""
IPVS_SYNC = "224.0.0.81", 333
RECEIPT_PORT = 334

TABLE = "ssi-users"
_OUTPUT = 3
_NODES = f"{NETWORK}/{PREFIX_LENGTH}"
_DLM_PORT = 21064

_CLOSED = (
    *((socket.IPPROTO_TCP, _NODES, port) for port in (_DLM_PORT, HALF_PORT, ROOT_PORT)),
    *((socket.IPPROTO_UDP, _NODES, port) for port in (totem.PORT, totem.PORT - 1, RECEIPT_PORT)),
    (socket.IPPROTO_UDP, MULTICAST, totem.PORT),
    (socket.IPPROTO_UDP, *IPVS_SYNC),
)


def _describe_table() -> Iterator[tuple[int, bytes]]:
    yield nftables.NEW_TABLE, nftables.HEAD + nftables.string(1, TABLE)
    yield nftables.NEW_CHAIN, nftables.chain(TABLE, "out", "filter", _OUTPUT, 0)
    # No other rule is about localhost, whose connects they would slow by a few percent.
    is_loopback = load(nftables.NETWORK, 16, 1, FIRST) + equal(FIRST, bytes([127]))
    yield nftables.NEW_RULE, nftables.rule(TABLE, "out", is_loopback, judge(nftables.ACCEPT))
    for protocol, target, port in _CLOSED:
        network = ipaddress.IPv4Network(target)
        yield (
            nftables.NEW_RULE,
            nftables.rule(
                TABLE,
                "out",
                load(nftables.TRANSPORT, 2, 2, FIRST),
                equal(FIRST, struct.pack(">H", port)),
                load_meta(IP_PROTOCOL, FIRST),
                equal(FIRST, bytes([protocol])),
                nftables.is_family(socket.AF_INET),
                load(nftables.NETWORK, 16, 4, FIRST),
                nftables.mask(FIRST, network.netmask.packed),
                equal(FIRST, network.network_address.packed),
                nftables.drop_unless_root(),
            ),
        )


def block_users() -> None:
    """Drop the packets of users' sockets to those services; raises OSError."""
    with nftables.Nftables() as line:
        line.change(_describe_table())

# SPDX-License-Identifier: GPL-2.0-or-later
"""The addresses of the virtual network, which are derived from the nodes' numbers.

The IPv4 network is 192.168.50.0/24. The IPv6 network is unique local (RFC 4193); the last part of
an address is written as in IPv4.
"""

from __future__ import annotations

import re

from ssi.common.errors import UsageError

NETWORK = "192.168.50.0"
PREFIX_LENGTH = 24

NETWORK6 = "fd98:6bff:c543::"
PREFIX_LENGTH6 = 64

GATEWAY = "192.168.50.254"
GATEWAY_MAC = "02:00:00:00:00:fe"

CLUSTER_ADDRESS = "192.168.50.200"
"""The default cluster address; `ssi start --address` overrides the default."""

CLUSTER_GATEWAY = "192.168.50.253"
CLUSTER_GATEWAY6 = "fe80::253"
CLUSTER_GATEWAY_MAC = "02:00:00:00:00:fd"
"""The gateway for packets from a cluster address."""

TEST_INTERFACE, TEST_VLAN, TEST_MTU = "test0", 60, 1500
"""The test network of virtual nodes, which the cluster itself does not use."""

LOOPBACKS = "127.0.0.1", "::1"

NAME_SERVER = GATEWAY
"""The uplink answers there for the host's resolver (DNS over UDP)."""

MULTICAST = "239.192.50.1"
"""Of the administratively scoped block (RFC 2365), for corosync's udp transport."""

MTU = 32000
"""Throughput needs large frames: no segmentation offload crosses a socket pair, so every frame is a
full trip through both kernels. 32000 bytes and the kernel's own headers just fit an allocation of
32 KiB, the largest that Linux still tries hard to find when memory is tight."""


def is_ipv6(address: str) -> bool:
    """Return whether `address` is an IPv6 address."""
    return ":" in address


def pack(address: str) -> bytes:
    """Return an address as it is in a packet; raises OSError."""
    import socket  # noqa: PLC0415 - a node's start waits for this module, and needs no socket

    return socket.inet_pton(socket.AF_INET6 if is_ipv6(address) else socket.AF_INET, address)


def is_cluster_address(text: str) -> bool:
    """Return whether `text` is valid as a cluster address."""
    matched = re.fullmatch(rf"(?:192\.168\.50\.|{NETWORK6})([12][0-9]{{2}})", text, re.ASCII)
    return matched is not None and 128 <= int(matched[1]) <= 252


def parse_cluster_address(text: str) -> str:
    """Return `text` if valid as a cluster address, or raise UsageError."""
    if not is_cluster_address(text):
        raise UsageError(
            f"{text!r} cannot be a cluster address",
            hint=f"use 192.168.50.128 to 192.168.50.252, or {NETWORK6}128 to {NETWORK6}252; the "
            "other addresses are reserved for nodes and gateways",
        )
    return text


def node_address(node: int, *, ipv6: bool = False) -> str:
    """Return the address of `node`."""
    return f"{NETWORK6}{node}" if ipv6 else f"192.168.50.{node}"


def address_for_tests(node: int) -> str:
    """Return the address of `node` on the test network."""
    return f"192.168.{TEST_VLAN}.{node}"


def loopback_alias(node: int, *, ipv6: bool = False) -> str:
    """Return the address by which other nodes reach the localhost of `node`.

    An alias has the checksum of 127.0.0.1, or of ::1. localhost.patch has the same formula.
    """
    if ipv6:
        return f"{NETWORK6[:-1]}0:d124:0:{node:x}:{0xFFFF - node:x}"
    return f"127.{node}.255.{256 - node}"


def node_mac(node: int) -> str:
    """Return the MAC address of `node`; the switch accepts no other source from that node."""
    return f"02:00:00:00:00:{node:02x}"


def node_name(node: int) -> str:
    """Return the name by which nodes find `node`."""
    return f"node{node}"

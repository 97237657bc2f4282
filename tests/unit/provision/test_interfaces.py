# SPDX-License-Identifier: GPL-2.0-or-later
"""The parts of a machine's interfaces, from the output of `ip -json -details link`."""

from __future__ import annotations

from ssi.common.machine import PLAIN, Stack
from ssi.provision.system import describe_interface

A, B = "52:54:00:00:00:0a", "52:54:00:00:00:0b"
BOND = {"mode": "802.3ad", "miimon": 100, "updelay": 0, "ad_lacp_rate": "fast"}


def link(kind="", master="", mac=A, **data):
    info = {"info_kind": kind, "info_data": data} if kind else {"info_slave_data": data}
    return {"link_type": "ether", "address": mac, "linkinfo": info} | (
        {"master": master} if master else {}
    )


LINKS = {
    "lo": {"link_type": "loopback"},
    "eth2": link(mac=B),
    "br0": link("bridge"),
    "eth0": link(master="bond0", perm_hwaddr=A),
    "eth1": link(master="bond0", perm_hwaddr=B),
    "bond0": link("bond", **BOND),
    "bond0.7": link("vlan", id=7) | {"link": "bond0"},
}


def test_a_card_and_a_vlan_on_a_bond():
    options = "mode", "802.3ad", "lacp_rate", "fast", "miimon", "100"
    assert describe_interface("eth2", LINKS) == (B, PLAIN)
    assert describe_interface("bond0.7", LINKS) == (A, Stack((A, B), options, 7))


def test_other_interfaces_cannot_be_built():
    assert not any(describe_interface(name, LINKS) for name in ("lo", "br0", "eth0", "missing"))

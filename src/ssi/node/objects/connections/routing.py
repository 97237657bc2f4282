# SPDX-License-Identifier: GPL-2.0-or-later
"""The routing rules that deliver, forward or hold a packet according to its nftables mark."""

from __future__ import annotations

from pathlib import Path

from ssi.common import uapi
from ssi.common.addresses import node_address
from ssi.node.base.routes import LOCAL_PREFERENCE, Routes, Rule
from ssi.node.objects.connections.buffer import DEVICE

SYSCTL = Path("/proc/sys/net")

PREFERENCE = 400
"""The preference of the rules for marks: before all other rules (address/interface.py)."""

HERE = 0x55100
"""Marks a packet for this node, whatever its address is. HERE + N marks a packet for node N."""

HELD, LOST = HERE + 0xFF, HERE + 0xFE
"""The marks for a packet that is held until its release (buffer.py), and for one that is
dropped."""

CRIUS = uapi.CRIU_MARK
"""Marks a packet that CRIU sends to a restored socket in the name of the other end."""

_TABLES = 5000
_RESETS = _TABLES - 1


def mark_of(node: int) -> int:
    """Return the mark of packets that go to another node."""
    return HERE + node


def node_of(mark: int) -> int:
    """Return the node to which a mark routes, 0 for none."""
    return mark - HERE if HERE < mark < LOST else 0


class MarkRoutes:
    """Creates the route for each mark on first use. The routes survive a restart of ssid."""

    def __init__(self, interface: str) -> None:
        self._interface = interface
        self._known: set[int] = set()

    def open(self, mark: int) -> None:
        """Add a route for packets with this mark; raises OSError."""
        if mark in self._known or mark == LOST:
            return
        with Routes() as line:
            if not self._known:
                self._prepare(line)
            for ipv6 in False, True:
                self._route(line, mark, ipv6=ipv6)
        self._known.add(mark)

    def _prepare(self, line: Routes) -> None:
        for interface in self._interface, DEVICE:
            # Packets for 127.0.0.1 cross the network when one end has migrated. Held packets are
            # reinjected with any source address.
            for name in "accept_local", "route_localnet":
                (SYSCTL / "ipv4/conf" / interface / name).write_text("1")
        (SYSCTL / "ipv6/conf/all/forwarding").write_text("1")
        # A socket takes its segment size from the loopback's route. IPv4 lowers the size when the
        # first packet is too large for the network; IPv6 does not.
        mtu = (SYSCTL / "ipv6/conf" / self._interface / "mtu").read_text()
        (SYSCTL / "ipv6/conf/lo/mtu").write_text(mtu)
        # For both families. A kernel that finds a packet's socket before its route takes the route
        # that the socket remembers, whatever the mark is, and passes no such packet on.
        (SYSCTL / "ipv4/ip_early_demux").write_text("0")
        for ipv6 in False, True:
            line.defer_local(ipv6=ipv6)
            self._route(line, HERE, ipv6=ipv6)  # the rules give packets for ::1 this mark
        # The kernel sends a reset to ::1 only through the interface of the packet that it answers.
        # The reset needs a route there before the rules can mark it.
        line.set_route("::1/128", self._interface, _RESETS)
        line.add_rule(Rule(LOCAL_PREFERENCE + 1, _RESETS, is_ipv6=True))

    def _route(self, line: Routes, mark: int, *, ipv6: bool) -> None:
        table, everywhere = _TABLES + mark - HERE, "::/0" if ipv6 else "0.0.0.0/0"
        if mark == HERE:
            line.set_route(everywhere, "lo", table, here=True)
        elif node := node_of(mark):
            gateway = node_address(node, ipv6=ipv6)
            line.set_route(everywhere, self._interface, table, gateway=gateway)
        else:
            line.set_route(everywhere, DEVICE, table)
        for one in (mark, CRIUS) if mark == HERE else (mark,):
            line.add_rule(Rule(PREFERENCE, table, ipv6, mark=one))

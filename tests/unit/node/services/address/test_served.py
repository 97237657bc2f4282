# SPDX-License-Identifier: GPL-2.0-or-later
"""The order of the director's steps. On a cluster, a client meets the gap only by chance."""

from __future__ import annotations

from unittest import mock

from ssi.node.services.address import served


def test_no_icmp_leaves_while_a_new_port_has_no_node(monkeypatch):
    kernel = mock.MagicMock()
    kernel.read.return_value = {}
    for name in "Ipvs", "Place":
        monkeypatch.setattr(served, name, lambda *_: kernel)
    wanted = {served.Port(served.Protocol.TCP, 80): {2}}
    served.Served("192.168.50.200", 1, "vec0").balance(wanted, frozenset({1, 2}), {})
    steps = [name for name, _, _ in kernel.mock_calls]
    assert steps[-4:] == ["dropping_icmp().__enter__", "add", "route", "dropping_icmp().__exit__"]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Which ports follow a unit that has another node's host name."""

from ssi.node.cluster.state.listeners import ALL, Listen, Port, Protocol
from ssi.node.cluster.state.view import Coming
from ssi.node.services.address.named import choose_detours
from support.operations import apply_all


def test_a_node_keeps_the_ports_that_it_serves_itself():
    state = apply_all(
        *(Coming(node, "boot", 1.0) for node in (1, 2)),
        Listen(1, "boot", {ALL: (Port(Protocol.TCP, 80),)}, named=((81, 1),)),
        Listen(2, "boot", {}, named=((80, 1), (81, 1), (4369, 1))),
    )
    assert choose_detours(state) == {4369: (1, 2)}

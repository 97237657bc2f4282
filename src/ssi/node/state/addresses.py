# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's addresses that /etc/cvip.conf lists, besides those that the cluster began with."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable

from ssi.common import wire
from ssi.common.addresses import is_cluster_address
from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Message
from ssi.node.state.view import View

MAX_LISTED = 20


@dataclasses.dataclass(frozen=True, slots=True)
class Listed:
    """An address in the file."""

    address: str
    nodes: tuple[NodeNumber, ...] = ()
    """Those that serve it; none are named: all."""

    def __post_init__(self) -> None:
        """Raise ProtocolError if a cluster cannot have it."""
        if not is_cluster_address(self.address):
            raise ProtocolError(f"{self.address!r:.40} is no address of a cluster")


@dataclasses.dataclass(frozen=True, slots=True)
class Addresses:
    """What the file says."""

    listed: tuple[Listed, ...] = ()
    faults: tuple[str, ...] = ()
    """What is wrong in it, for people."""

    def apply(self, message: Message, _: View) -> Addresses:
        """Return what an operation makes of them, or raise ProtocolError."""
        wire.get_word(message, "do", ("list",))
        return wire.load(Addresses, message)

    def find_all(self, begun: Iterable[str]) -> dict[str, tuple[int, ...]]:
        """Return the cluster's addresses, and which nodes serve each; none are named: all.

        `begun` are those that the cluster began with.
        """
        return {**dict.fromkeys(begun, ()), **{one.address: one.nodes for one in self.listed}}

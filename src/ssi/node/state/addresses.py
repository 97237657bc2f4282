# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster addresses that /etc/cvip.conf lists, besides the addresses given at the start."""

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
    """The nodes that serve the address; empty for all nodes."""

    def __post_init__(self) -> None:
        """Raise ProtocolError if a cluster cannot have the address."""
        if not is_cluster_address(self.address):
            raise ProtocolError(f"{self.address!r:.40} is no address of a cluster")


@dataclasses.dataclass(frozen=True, slots=True)
class Addresses:
    """The contents of the file."""

    listed: tuple[Listed, ...] = ()
    faults: tuple[str, ...] = ()
    """The errors in the file, in words for users."""

    def apply(self, message: Message, _: View) -> Addresses:
        """Return the addresses after an operation, or raise ProtocolError."""
        wire.get_word(message, "do", ("list",))
        return wire.load(Addresses, message)

    def find_all(self, begun: Iterable[str]) -> dict[str, tuple[int, ...]]:
        """Return the cluster addresses, and the nodes that serve each; empty for all nodes.

        `begun` are the addresses that the cluster was started with.
        """
        return {**dict.fromkeys(begun, ()), **{one.address: one.nodes for one in self.listed}}

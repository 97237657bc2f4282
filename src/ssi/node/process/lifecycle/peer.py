# SPDX-License-Identifier: GPL-2.0-or-later
"""The groups and sessions that span this node and another, and to which no ghost may lead.

A group's home finds the members through ghosts. When a body ends or moves on, its descendants may
stay. Their node then tells the group's home, which sends the group's signals there too, and gives
no new process the group's number. The home asks from time to time whether the members still exist.

A leader with another PID than its ghost has its group under that other PID. After the leader's end,
the ghost's PID counts as used while that group has members. For this a node is also its own peer.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field, replace

from ssi.node.process.lifecycle.effects import Do
from ssi.node.process.lifecycle.table import TableEntry


@dataclass(frozen=True, eq=False, repr=False)
class GroupPeer(TableEntry):
    """ssid's record of another node, whose number is the ID."""

    SAVED = ("used", "renamed")

    used: frozenset[int] = frozenset()
    """This node's numbers that the other node uses."""
    renamed: dict[int, int] = field(default_factory=dict)
    """The other node's number for each group whose leader has got another PID than its ghost."""
    recent: frozenset[int] = frozenset()
    """The numbers that the other node has reported since this node last asked."""
    reported: frozenset[int] = frozenset()
    """The other node's numbers of which that node knows that this node uses them."""
    listings: int = 0
    """The number of this node's answers, each of which may make the other node forget."""


def on_used(peer: GroupPeer, numbers: Collection[int]) -> GroupPeer:
    """The other node has members of these groups and sessions."""
    return on_listed(replace(peer, recent=peer.recent.union(numbers)), peer.used)


def on_ask(peer: GroupPeer) -> GroupPeer:
    """This node asks which numbers the other node uses."""
    return replace(peer, recent=frozenset())


def on_listed(peer: GroupPeer, numbers: Collection[int]) -> GroupPeer:
    """The other node has answered. A report may have overtaken the answer."""
    used = peer.recent.union(numbers)
    return peer if used == peer.used else replace(peer, used=used).do(Do.RESERVE)


def on_list(peer: GroupPeer, numbers: Collection[int]) -> GroupPeer:
    """This node answers that it uses these numbers."""
    return replace(peer, reported=peer.reported.intersection(numbers), listings=peer.listings + 1)


def on_reported(peer: GroupPeer, numbers: Collection[int], listings: int) -> GroupPeer:
    """The other node has taken a report, which this node sent after `listings` answers."""
    if listings != peer.listings:
        return peer
    return replace(peer, reported=peer.reported.union(numbers))


def on_renamed(peer: GroupPeer, group: int, known_as: int) -> GroupPeer:
    """The leader of `group` ends or moves, whose ghost has the other node's PID `known_as`."""
    return replace(peer, renamed={**peer.renamed, group: known_as}).do(Do.RESERVE)


def on_scan(peer: GroupPeer, living: Collection[int]) -> GroupPeer:
    """This node knows of members of these groups."""
    renamed = {group: known_as for group, known_as in peer.renamed.items() if group in living}
    return peer if renamed == peer.renamed else replace(peer, renamed=renamed).do(Do.RESERVE)

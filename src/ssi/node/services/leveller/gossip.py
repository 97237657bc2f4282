# SPDX-License-Identifier: GPL-2.0-or-later
"""The gossip protocol by which nodes spread the loads that they know, each with its age."""

from __future__ import annotations

import hashlib
import heapq
import math
import random
from collections.abc import Collection, Iterable, Mapping

from ssi.common.nodes import NodeNumber
from ssi.common.wire import Record, Value
from ssi.node.base.idle import SLOWER
from ssi.node.services.leveller.choice import Load

LISTENERS = 2
"""A node tells this many other nodes in each round."""

IDLE_LISTENERS = 1
"""Enough in idle mode, because an idle listener answers with the loads that it knows."""

NEIGHBOURS = 10
"""A node chooses its listeners among this many nodes."""

WINDOW = 32
"""A message covers at most this many nodes, those with the newest loads."""


def limit_age(nodes: int) -> float:
    """Return the maximum age of a usable load, which grows with the number of nodes."""
    return 3.0 + 1.5 * math.log2(max(1, nodes))


class News(Value):
    """A node's load at one time."""

    load: Load
    seen_s: float
    rests: bool = False
    """A node in idle mode sends its load rarely, so the load stays valid for longer."""


class Rumor(Record):
    """`News` as it is sent to other nodes, with an age instead of a time."""

    node: NodeNumber
    age_s: float
    load: Load
    rests: bool = False


class Gossip:
    """The loads that this node knows. Times are from the caller's clock."""

    def __init__(self, node: int) -> None:
        self._node = node
        self._known: dict[int, News] = {}
        self._others: set[int] = set()
        self._neighbours: list[int] = []

    def put(self, node: int, load: Load, seen_s: float, *, rests: bool = False) -> None:
        """Record a load unless a fresher load is known."""
        known = self._known.get(node)
        if known is None or known.seen_s <= seen_s:
            self._known[node] = News(load, seen_s, rests)

    def list_fresh(self, members: Collection[int], now_s: float) -> Mapping[int, News]:
        """Return the news of `members` that is not too old."""
        limit_s = limit_age(len(members))
        self._known = {node: news for node, news in self._known.items() if node in members}
        return {
            node: news
            for node, news in self._known.items()
            if now_s - news.seen_s <= limit_s * (SLOWER if news.rests else 1)
        }

    def render(self, members: Collection[int], now_s: float) -> list[Rumor]:
        """Return the news to send to other nodes."""
        fresh = self.list_fresh(members, now_s).items()
        latest = sorted(fresh, key=lambda one: one[1].seen_s, reverse=True)[:WINDOW]
        return [
            Rumor(node, round(now_s - news.seen_s, 2), news.load, news.rests)
            for node, news in latest
        ]

    def merge(self, rumors: Iterable[Rumor], now_s: float) -> None:
        """Record the news from another node."""
        for one in rumors:
            if one.node != self._node:
                self.put(one.node, one.load, now_s - max(0.0, one.age_s), rests=one.rests)

    def choose_listeners(self, members: Collection[int], *, is_idle: bool = False) -> list[int]:
        """Return the nodes to tell in this round.

        Each listener costs a connection, so a node uses only the few with the lowest pair hashes.
        Regular distances would spread loads more slowly, and change with each membership.
        """
        others = set(members) - {self._node}
        if others != self._others:
            self._others = others
            self._neighbours = heapq.nsmallest(NEIGHBOURS, others, key=self._hash_pair)
        count = IDLE_LISTENERS if is_idle else LISTENERS
        return random.sample(self._neighbours, min(count, len(others)))

    def _hash_pair(self, other: int) -> bytes:
        # Both nodes get the same hash, so that each node also hears from about as many.
        return hashlib.sha256(str(sorted((self._node, other))).encode()).digest()

# SPDX-License-Identifier: GPL-2.0-or-later
"""Which ports a node watches after its clients' misses, and for which it trusts its table. Pure."""

from __future__ import annotations

from collections.abc import Set
from dataclasses import replace
from typing import assert_never

from ssi.common.wire import Value
from ssi.node.cluster.state.listeners import EVERY_PORT, MAX_WATCHED

ROUND_S = 2.5
"""A client waits for at most two rounds, which have this length in a small cluster."""

OFTEN_S = 30.0
"""A node that misses more than MAX_WATCHED ports within this time watches every port."""

EVERY_S = 10.0
"""The watch of every port lasts so long after all nodes have answered."""

_EVERY = frozenset({EVERY_PORT})


class Watching(Value):
    """Invariant: unless `has_given_up`, each node has reported since a trusted port is watched."""

    missed: tuple[tuple[int, float], ...] = ()
    """The last ports, each with its time."""
    wants_every: bool = False
    is_permanent: bool = False
    """Whether the watch of every port never ends."""
    expiry_s: float | None = None
    """When the watch of every port ends."""
    answered: frozenset[int] = frozenset()
    has_given_up: bool = False
    """Whether clients no longer wait for a silent node."""

    @property
    def wanted(self) -> frozenset[int]:
        """The ports to watch."""
        return _EVERY if self.wants_every else frozenset(port for port, _ in self.missed)

    @property
    def trusted(self) -> frozenset[int]:
        """The ports whose clients go by the table."""
        return _EVERY if self.has_given_up else self.answered

    @property
    def needs_round(self) -> bool:
        """Whether the nodes are to be asked for the wanted ports."""
        return not self.wanted <= self.answered

    def allow_round_s(self, operation_s: float) -> float | None:
        """Return how long the next round may take: the watch is one operation, a report another."""
        if self.has_given_up:
            return None
        # The first round stays short, because only the second asks directly.
        return max(ROUND_S, 2 * operation_s) if self.wants_every else ROUND_S


class Missed(Value):
    """Clients wait for these ports."""

    ports: Set[int]


class Answered(Value):
    """All nodes have reported since these ports are watched."""

    ports: frozenset[int]


class Unanswered(Value):
    """The time of the round for these ports is up."""

    ports: frozenset[int]


class Expired(Value):
    """The time `expiry_s` has come."""


Event = Missed | Answered | Unanswered | Expired


def step(now: Watching, event: Event, now_s: float) -> Watching:
    """Return the state after an event."""
    match event:
        case Missed(ports):
            new = sorted(ports - {port for port, _ in now.missed})
            missed = (*now.missed, *((port, now_s) for port in new))
            is_often = any(now_s - at_s < OFTEN_S for _, at_s in missed[:-MAX_WATCHED])
            now = replace(
                now, missed=missed[-MAX_WATCHED:], wants_every=now.wants_every or is_often
            )
        case Answered(ports):
            expiry_s = now_s + EVERY_S if ports == _EVERY and not now.is_permanent else None
            now = replace(now, answered=ports, expiry_s=expiry_s, has_given_up=False)
        case Unanswered(ports):
            # Each further port would wait for the same node.
            now = replace(now, wants_every=True, has_given_up=ports == _EVERY)
        case Expired():
            now = replace(now, wants_every=False, expiry_s=None)
            now = replace(now, answered=now.wanted)
        case _:
            assert_never(event)
    return now if now.wants_every else replace(now, answered=now.answered & now.wanted)

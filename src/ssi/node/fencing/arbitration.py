# SPDX-License-Identifier: GPL-2.0-or-later
"""The fencing daemon's decisions: applies the arbiter's rules to the reports of all nodes.

This module does no I/O. Unlike the supervisor, a fencing daemon hears only its own side of a
network partition, so each side waits for a different delay before it fences
(docs/internals/machines.md).
"""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Mapping

from ssi.common.arbiter import Arbiter, NodeState, Order, Verdict
from ssi.common.machine import Bmc
from ssi.common.mirrordisk import STORAGE_NODES
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural, Record
from ssi.node.base.settings import ANY_VERSION

QUIET_S = 1.5
"""The time after which a node counts as quiet: three missed reports."""


class Rank(enum.StrEnum):
    """How far a node's admission has progressed."""

    JOINER = "joiner"
    ADMITTED = "admitted"
    VOTER = "voter"


class Death(Record):
    """The confirmed end of one incarnation of a node."""

    boot: str
    left: bool = False


class DaemonReport(Record):
    """A fencing daemon's complete state, which it sends to the others periodically."""

    node: NodeNumber
    boot: str
    number: Natural = 0
    phase: str = "booting"
    rank: Rank = Rank.JOINER
    ring: frozenset[NodeNumber] = frozenset()
    deaths: Mapping[NodeNumber, Death] = dataclasses.field(default_factory=dict)
    bmc: Bmc | None = None
    alone: bool = False
    """Whether this node's mirror disk can start without the other one."""
    version: str = ""
    """The digest of ssid's sources."""


class Arbitration:
    """The last report of each node that is not confirmed dead, and the decisions that follow."""

    def __init__(self, own: DaemonReport, turn_s: float) -> None:
        """Within `turn_s`, the fencing delay, a side notices a partition and its victims stop."""
        self.own = own
        self.others: dict[int, DaemonReport] = {}
        self.fallen: set[int] = set()
        """The dead nodes that the ring still has."""
        self._turn_s = turn_s
        self._heard_s: dict[int, float] = {}
        self._met: set[int] = set()
        self._suspects: dict[int, float] = {}
        """Since when each node is missing. A suspect that returns stays a suspect, as for the DLM.
        """
        self._ended: set[str] = set()

    def on_report(self, report: DaemonReport, now_s: float) -> None:
        """Record another fencing daemon's report."""
        known = self.others.get(report.node)
        if report.boot in self._ended:
            return
        if known and known.boot != report.boot:  # a machine cannot run twice
            self.bury(known.node, Death(known.boot))
        elif known and known.number > report.number:
            return
        self.others[report.node], self._heard_s[report.node] = report, now_s
        self.fallen.discard(report.node)
        for node, death in report.deaths.items():
            self.bury(node, death)
        if report.phase == "left":
            self.bury(report.node, Death(report.boot, left=True))

    def bury(self, node: int, death: Death) -> None:
        """Record a confirmed death."""
        self._ended.add(death.boot)
        if node in self.others and self.others[node].boot == death.boot:
            del self.others[node]
            self.fallen.add(node)
            self._met.discard(node)
            self._suspects.pop(node, None)
        elif node in self.own.deaths:
            return
        self.own = dataclasses.replace(self.own, deaths={**self.own.deaths, node: death})

    def suspect(self, node: int, now_s: float) -> None:
        """Note that `node` must die, unless this node's side loses."""
        self._suspects.setdefault(node, now_s)

    def is_harmless(self, node: int, now_s: float) -> bool:
        """Return whether `node` is dead, or has just reported that it has no locks."""
        if node not in self.others:
            return node in self.own.deaths
        return self.others[node].rank is Rank.JOINER and not self._is_silent(node, now_s)

    def list_quiet(self, now_s: float) -> set[int]:
        """Return the nodes whose reports are missing, and which are not suspects yet."""
        unsuspected = self.others.keys() - self._suspects.keys()
        return {node for node in unsuspected if now_s - self._heard_s[node] > QUIET_S}

    def _is_silent(self, node: int, now_s: float) -> bool:
        return now_s - self._heard_s[node] > self._turn_s / 4

    def compare_ring(self, ring: frozenset[int], now_s: float) -> None:
        """Compare corosync's ring with the reports."""
        self.fallen &= ring
        self._met |= ring & self.others.keys()
        for node in self.others.keys() - ring:
            # ssid may have reported no ring with that node, although the DLM has met the node.
            is_lost = self.others[node].rank is not Rank.JOINER and self._is_silent(node, now_s)
            if self.own.rank is not Rank.JOINER and (node in self._met or is_lost):
                if not self.is_harmless(node, now_s):
                    self.suspect(node, now_s)
            elif self._is_silent(node, now_s) and node not in self._suspects:
                del self.others[node]  # the founder's lease protects against a forgotten voter
                self._met.discard(node)
        self.own = dataclasses.replace(self.own, ring=ring.difference(self._suspects))

    def convene(self) -> Arbiter:
        """Return an arbiter that knows the reports."""
        nodes = {
            one.node: NodeState(
                one.ring, admitted=one.rank is not Rank.JOINER, votes=one.rank is Rank.VOTER
            )
            for one in (self.own, *self.others.values())
        }
        return Arbiter(nodes)

    def list_other_versions(self) -> list[int]:
        """Return the admitted nodes that keep this joiner out because their version differs."""
        admitted = (one for one in self.others.values() if one.rank is not Rank.JOINER)
        differing = [
            one.node
            for one in admitted
            if one.version != self.own.version
            and ANY_VERSION not in {one.version, self.own.version}
        ]
        return differing if self.own.rank is Rank.JOINER else []

    def find_order(self, *, mirrored: bool) -> Order | None:
        """Return this node's next instruction. On a shared disk, VOTE also needs the lease."""
        if self.list_other_versions():
            return None
        arbiter = self.convene()
        if mirrored and not arbiter.voters:
            return Order.VOTE if self._starts_mirror() else None
        order = Order.ADMIT if arbiter.voters else Order.VOTE
        return order if (self.own.node, order) in arbiter.orders() else None

    def _starts_mirror(self) -> bool:
        """Return whether this node may found a cluster: none can run on the other mirror disk."""
        first, second = STORAGE_NODES
        has_both = self.own.node == first and second in self.own.ring & self.others.keys()
        return bool(self.own.ring) and (
            self.own.alone or (has_both and not self.others[second].alone)
        )

    def has_lost(self) -> bool:
        """Return whether a stronger side has reported, or the others count this node as dead."""
        return self.own.boot in self._ended or Verdict.LOSE in map(self._judge, self._suspects)

    def _judge(self, victim: int) -> Verdict:
        return self.convene().judge(self.own.node, victim)

    def list_victims(self, now_s: float) -> list[DaemonReport]:
        """Return the nodes that this node must fence now."""
        return [
            self.others[node]
            for node, since_s in self._suspects.items()
            if now_s >= since_s + self._count_turns(node) * self._turn_s
        ]

    def _count_turns(self, victim: int) -> int:
        """Return the number of fencing delays to wait. No two sides get the same number."""
        voters = sorted(self.convene().voters)
        ours = self.own.ring.intersection(voters)
        # A leaving node's last report arrives after it has left the ring.
        grace = int(self.others[victim].phase == "leaving")
        if self._judge(victim) is not Verdict.WAIT:
            return grace
        if not ours:
            return 1 + len(voters) + self.own.node
        return 1 if 2 * len(ours) == len(voters) else 2 + voters.index(min(ours))

# SPDX-License-Identifier: GPL-2.0-or-later
"""Decides whether a silent node is only slow, or is hung or cut off, by the time that it has run.

This module does no I/O. docs/internals/quorum.md gives the reasons.
"""

from __future__ import annotations

from collections.abc import Mapping

from ssi.common import totem
from ssi.common.arbiter import Arbiter, Verdict
from ssi.common.silence import Silence
from ssi.common.wire import Value
from ssi.host.nodes.activity import Activity, Doing

CUT_OFF = "the node was on the losing side of a network partition"


class Decision(Value):
    """The decision to drop a node from the ring."""

    node: int
    why: str | None
    """The reason to kill the node. None: the node has no locks, and only leaves the ring."""


class Suspects:
    """Collects the reports of nodes that are forming a new ring, and decides about silent nodes."""

    def __init__(self, arbiter: Arbiter) -> None:
        self._arbiter = arbiter
        self._heard: dict[int, frozenset[int]] = {}
        self._spoke_s: dict[int, float] = {}
        self._silences: dict[int, dict[int, Silence]] = {}
        """By reporting node, and then by the node that it does not hear."""

    def forget(self, witness: int) -> None:
        """Drop the reports of a node that has a new ring, or has died."""
        for reports in (self._heard, self._spoke_s, self._silences):
            reports.pop(witness, None)

    def report(
        self,
        witness: int,
        heard: frozenset[int],
        silent: Mapping[int, Activity],
        now_s: float,
        token_ms: int,
    ) -> list[Decision]:
        """Process a report, with a sample of each silent member of the reporter's ring.

        The arbiter counts the nodes to be killed as condemned from now on.
        """
        self._heard[witness], self._spoke_s[witness] = heard | {witness}, now_s
        before = self._silences.get(witness, {})
        self._silences[witness] = {
            node: self._extend(witness, node, before.get(node), activity)
            for node, activity in silent.items()
        }
        decisions = []
        for node, silence in sorted(self._silences[witness].items()):
            if decision := self._decide(witness, node, silence, token_ms):
                decisions.append(decision)
                if decision.why:
                    self._arbiter.condemned(decision.node)
        return decisions

    def _extend(
        self, witness: int, node: int, silence: Silence | None, activity: Activity
    ) -> Silence:
        now_s = self._spoke_s[witness]
        if silence is None:
            return Silence(now_s, activity.cpu_s)
        has_spoken = node in self._spoke_s and self._spoke_s[node] > silence.at_s
        if has_spoken and witness in self._heard[node]:
            # Both nodes run, and the network works: the reporting node has only dropped joins.
            return Silence(now_s, activity.cpu_s)
        could_run = has_spoken or activity.doing is Doing.IDLE
        return silence.extend(now_s, activity.cpu_s, could_run=could_run)

    def _decide(self, witness: int, node: int, silence: Silence, token_ms: int) -> Decision | None:
        running_s = totem.allow_running_s(token_ms)
        is_overdue = silence.waited_s >= totem.allow_waiting_s(token_ms)
        if not (is_overdue or silence.ran_s >= running_s):
            return None
        if not (self._arbiter.has_locks(witness) and self._arbiter.is_standing(node)):
            return None
        final = is_overdue or silence.ran_s >= 2 * running_s
        # A report from before the silence is about the forming of an earlier ring.
        since_s = silence.at_s - silence.waited_s
        heard = {one: each for one, each in self._heard.items() if self._spoke_s[one] >= since_s}
        match self._arbiter.with_rings(heard).judge(witness, node, final=final):
            case Verdict.WAIT:
                return None
            case Verdict.DEAD:
                return Decision(node, None)
            case Verdict.LOSE:
                return Decision(witness, CUT_OFF)
            case Verdict.KILL:
                return Decision(node, self._explain(witness, silence, heard.get(node), running_s))

    def _explain(
        self, witness: int, silence: Silence, heard: frozenset[int] | None, running_s: float
    ) -> str:
        """Return the reason to kill a silent node, which has reported `heard` meanwhile."""
        if silence.ran_s < running_s:
            return f"the host did not run the node for {silence.waited_s:.0f} s"
        if heard is not None and witness not in heard:
            return CUT_OFF
        return f"the node hung: it ran for {silence.ran_s:.0f} s, and did not answer node{witness}"

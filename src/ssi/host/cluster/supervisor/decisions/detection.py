# SPDX-License-Identifier: GPL-2.0-or-later
"""Failure detection: decides about silent nodes, and removes dead nodes from corosync's ring.

The supervisor sends corosync a leave message on behalf of a dead node, so no ssid needs to run.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from ssi.common import totem
from ssi.common.hostmessages import Heard
from ssi.common.nodes import find_slack, fold_nodes
from ssi.host.cluster.supervisor.decisions import life
from ssi.host.cluster.supervisor.decisions.effects import TellCorosync, WriteLog
from ssi.host.cluster.supervisor.decisions.member import Member
from ssi.host.cluster.supervisor.decisions.state import State
from ssi.host.nodes.activity import Activity

AGAIN_S = 0.2
"""The interval between leave messages; corosync drops one that arrives at a bad moment."""


def find_missed(state: State, witness: Member, report: Heard) -> set[int]:
    """Return the members of its ring that the reporting node `witness` does not hear."""
    return (set(witness.ring) & state.members.keys()) - {*report.heard, witness.number}


def on_heard(state: State, witness: Member, report: Heard, silent: Mapping[int, Activity]) -> None:
    """Decide about the members that `witness` does not hear, given each one's activity."""
    # corosync also waits for a node that died before it was in a ring.
    gone = set(state.leaves_s)
    heard = frozenset(report.heard)
    decisions = state.suspects.report(witness.number, heard, silent, state.now_s, state.token_ms)
    for decision in decisions:
        if decision.why:
            misses = f"node{witness.number} no longer hears node {fold_nodes(silent)}"
            state.emit(WriteLog(f"{misses}: killing node{decision.node}, because {decision.why}"))
            life.kill(state, state.members[decision.node], decision.why)
        else:
            gone.add(decision.node)
    if gone:
        _send_leave(state, witness, gone)


def on_death(state: State, member: Member) -> None:
    """Make the other nodes form a ring without a dead member."""
    state.suspects.forget(member.number)
    _take_out(state, member.number, state.members.values())


def advance(state: State) -> None:
    """Repeat the leave message for each dead node that is still in a ring."""
    for node, at_s in state.leaves_s.items():
        if state.is_due(at_s):
            _take_out(state, node, [one for one in state.members.values() if node in one.ring])


def _take_out(state: State, node: int, receivers: Collection[Member]) -> None:
    for receiver in receivers:
        _send_leave(state, receiver, {node})
    again_s = AGAIN_S * find_slack(len(receivers)) if receivers else math.inf
    state.leaves_s[node] = state.now_s + again_s


def _send_leave(state: State, receiver: Member, gone: set[int]) -> None:
    """Send a leave message that does not disturb a ring from which the nodes are already gone."""
    ring = 0 if gone.isdisjoint(receiver.ring) else receiver.ring_number
    state.emit(TellCorosync(receiver.number, totem.render_leave(receiver.number, ring, gone)))

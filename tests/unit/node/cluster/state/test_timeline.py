# SPDX-License-Identifier: GPL-2.0-or-later
"""Events follow from the operations on the replicated state."""

from __future__ import annotations

import pytest

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.timeline import REMEMBERED, RecordMove
from ssi.node.cluster.state.view import Coming, NodeState, SetState
from support.operations import apply_all, transmit

MOVE = RecordMove(pid=9, name="\n", former=1, node=2, time=1.0)


def set_state(state: State, node: int, now: str) -> State:
    change = SetState(node, "b", NodeState(now), 1.0, "")
    return apply_all(Coming(node, "b", 1.0) if now == "COMINGUP" else change, state=state)


def test_a_death_that_all_members_report_is_one_event() -> None:
    state = State()
    for node, now in (1, "COMINGUP"), (1, "UP"), (2, "COMINGUP"), (2, "UP"):
        state = set_state(state, node, now)
    for now in "KCLEANUP", "KCLEANUP", "DOWN":
        state = set_state(state, 1, now)
    assert [(one.number, one.view, one.kind, one.node) for one in state.timeline.events] == [
        (1, 1, "nodeup", 1),
        (2, 2, "nodeup", 2),
        (3, 3, "nodedown", 1),
        (4, 3, "takeover", 2),
    ]


def test_old_events_are_forgotten_and_numbers_continue() -> None:
    state = apply_all(*[MOVE] * (REMEMBERED + 5))
    assert [one.number for one in state.timeline.events] == list(range(6, REMEMBERED + 6))
    assert state.timeline.events[0].text == "? (9) moved from node1 to node2"
    assert wire.load(State, wire.decode(wire.encode(state))).timeline == state.timeline
    with pytest.raises(ProtocolError):
        transmit(MOVE, node=0)

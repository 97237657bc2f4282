# SPDX-License-Identifier: GPL-2.0-or-later
"""Events follow from the operations on the replicated state."""

from __future__ import annotations

import pytest

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.state.state import State, _apply
from ssi.node.state.timeline import REMEMBERED

MOVE = {"on": "timeline", "do": "move", "node": 2, "former": 1, "pid": 9, "name": "\n", "time": 1}


def set_state(state: State, node: int, now: str) -> State:
    fields = {"on": "view", "node": node, "boot": "b", "time": 1.0, "cause": "", "state": now}
    return _apply(state, 1, {**fields, "do": "coming" if now == "COMINGUP" else "state"})


def test_a_death_that_all_members_report_is_one_event() -> None:
    state = State()
    for node, now in (1, "COMINGUP"), (1, "UP"), (2, "COMINGUP"), (2, "UP"):
        state = set_state(state, node, now)
    for now in "KCLEANUP", "KCLEANUP", "DOWN":
        state = set_state(state, 1, now)
    assert [(one.number, one.view, one.kind, one.node) for one in state.timeline.events] == [
        (1, 1, "nodeup", 1), (2, 2, "nodeup", 2), (3, 3, "nodedown", 1), (4, 3, "takeover", 2),
    ]  # fmt: skip


def test_old_events_are_forgotten_and_numbers_go_on() -> None:
    state = State()
    for _ in range(REMEMBERED + 5):
        state = _apply(state, 1, MOVE)
    assert [one.number for one in state.timeline.events] == list(range(6, REMEMBERED + 6))
    assert state.timeline.events[0].text == "? (9) moved from node1 to node2"
    assert wire.load(State, wire.decode(wire.encode(state))).timeline == state.timeline
    with pytest.raises(ProtocolError):
        _apply(state, 1, {**MOVE, "node": 0})

# SPDX-License-Identifier: GPL-2.0-or-later
"""The view: how operations change the nodes' states."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common.errors import ProtocolError
from ssi.common.wire import Message, decode, encode, load
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import LEGAL, Coming, EventDone, NodeState, SetState, View
from support.operations import apply_all, transmit


def coming(node: int, boot: str = "a") -> Coming:
    return Coming(node, boot, 1.0)


def state(node: int, now: NodeState, boot: str = "a") -> SetState:
    return SetState(node, boot, now, 1.0, "test")


def after(*operations, view: View | None = None) -> View:
    return apply_all(*operations, state=State(view or View())).view


def up(*nodes: int) -> View:
    return after(*(coming(n) for n in nodes), *(state(n, NodeState.UP) for n in nodes))


def test_a_node_comes_up_and_goes_down() -> None:
    view = after(coming(2))
    assert (view.number, view.members, view.state_of(2)) == (0, (), NodeState.COMINGUP)
    view = after(state(2, NodeState.UP), view=view)
    assert (view.number, view.members, view.init_node) == (1, (2,), 2)
    view = after(state(2, NodeState.KCLEANUP), view=view)
    assert (view.number, view.members, view.init_node) == (2, (), None)
    view = after(state(2, NodeState.UCLEANUP), state(2, NodeState.DOWN), view=view)
    assert (view.number, view.state_of(2), view.state_of(7)) == (
        2,
        NodeState.DOWN,
        NodeState.NEVERUP,
    )
    assert [t.now.value for t in view.transitions] == [
        "COMINGUP",
        "UP",
        "KCLEANUP",
        "UCLEANUP",
        "DOWN",
    ]


def test_each_up_and_down_is_one_event_until_it_is_done() -> None:
    view = after(state(1, NodeState.KCLEANUP), state(1, NodeState.KCLEANUP), view=up(1, 2))
    assert [(e.kind, e.node) for e in view.events] == [
        ("nodeup", 1),
        ("nodeup", 2),
        ("nodedown", 1),
    ]
    view = after(EventDone(view.events[1].number), view=view)
    assert [(e.kind, e.node) for e in view.events] == [("nodedown", 1)]


def test_a_node_that_never_was_up_causes_no_event() -> None:
    view = after(coming(1), state(1, NodeState.KCLEANUP))
    assert (view.events, view.number) == ((), 0)


def test_the_init_node_is_the_lowest_and_stays_when_a_lower_one_joins() -> None:
    view = up(2, 3)
    assert view.init_node == 2
    view = after(coming(1), state(1, NodeState.UP), view=view)
    assert view.init_node == 2
    assert after(state(2, NodeState.SHUTDOWN), view=view).init_node == 1
    assert after(state(2, NodeState.KCLEANUP), view=view).init_node == 1


def test_a_cluster_that_comes_up_waits_for_its_lowest_node() -> None:
    view = after(coming(1), coming(2), state(2, NodeState.UP))
    assert view.init_node is None
    assert after(state(1, NodeState.UP), view=view).init_node == 1
    assert after(state(1, NodeState.KCLEANUP), view=view).init_node == 2


def test_an_operation_about_a_former_boot_changes_nothing() -> None:
    view = after(state(1, NodeState.KCLEANUP), coming(1, "b"), view=up(1))
    assert after(state(1, NodeState.KCLEANUP), view=view) == view
    assert view.state_of(1) is NodeState.COMINGUP


def test_a_new_boot_ends_the_former_boot() -> None:
    view = after(coming(1, "b"), view=up(1, 2))
    assert [(e.kind, e.node) for e in view.events][-1] == ("nodedown", 1)
    assert view.members == (2,)


@given(st.lists(st.tuples(st.integers(1, 3), st.sampled_from(NodeState), st.sampled_from("ab"))))
def test_only_legal_transitions_happen(steps: list[tuple[int, NodeState, str]]) -> None:
    view = up(1)
    legal = {*LEGAL, ("COMINGUP", "UP")}
    for node, now, boot in steps:
        operation = coming(node, boot) if now is NodeState.COMINGUP else state(node, now, boot)
        before, view = view, after(operation, view=view)
        assert (view.number != before.number) == (view.members != before.members)
        assert load(View, decode(encode(view))) == view
        for moved in view.transitions[len(before.transitions) :]:
            assert moved.now in {"COMINGUP", "KCLEANUP", "UCLEANUP", "DOWN"} or (
                (moved.was, moved.now) in legal
            )


@pytest.mark.parametrize(
    "changes",
    [
        {"on": None},
        {"on": "init"},
        {"do": "nope"},
        {"node": 128},
        {"do": "event-done"},
        {"state": "SIDEWAYS"},
        {"time": float("nan")},
    ],
)
def test_refuses(changes: Message) -> None:
    with pytest.raises(ProtocolError):
        transmit(state(1, NodeState.UP), **changes)

# SPDX-License-Identifier: GPL-2.0-or-later
"""By how much a clock is corrected."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.node.cluster.clocks import (
    CALM_S,
    choose_reference,
    correction,
    split_correction,
    take_sample,
)
from ssi.node.cluster.state.view import Coming, NodeState, SetState, View

delays = st.floats(1e-5, 1.0)


@given(st.floats(-100, 100), st.lists(st.tuples(delays, delays), min_size=1, max_size=6))
def test_never_more_wrong_than_before(ahead: float, ways: list[tuple[float, float]]) -> None:
    samples = [
        take_sample(1000.0, 1000.0 + there + ahead, 1000.0 + there + back) for there, back in ways
    ]
    by = correction(samples)
    doubt = min(there + back for there, back in ways) / 2
    assert abs(ahead - by) <= max(2 * doubt, CALM_S) + 1e-9


def test_the_quickest_answer_counts() -> None:
    quick = take_sample(10.0, 12.001, 10.002)
    slow = take_sample(10.0, 19.0, 10.9)
    assert abs(correction([slow, quick]) - 2.0) < 0.001


def test_what_is_in_doubt_is_left_alone() -> None:
    assert correction([take_sample(10.0, 10.3, 10.4)]) == 0
    assert correction([take_sample(10.0, 10.0005, 10.0)]) == 0


@pytest.mark.parametrize(
    ("by_s", "later_boot_s", "step_s", "slew_s"),
    [
        pytest.param(0.01, 0.0, 0.0, 0.01, id="drift"),
        pytest.param(100.002, 100.0, 100.0, 0.002, id="the other date was set"),
        pytest.param(-0.1, -0.1, -0.1, 0.0, id="this date was set a little"),
        pytest.param(5.0, 0.0, 5.0, 0.0, id="this node has lost time"),
        pytest.param(0.002, -5.0, 0.0, 0.002, id="drift after lost time"),
    ],
)
def test_only_drift_is_slewed(by_s, later_boot_s, step_s, slew_s):
    assert split_correction(by_s, later_boot_s) == pytest.approx((step_s, slew_s))


def test_the_uptime_comes_from_a_node_that_has_it():
    def apply(view, *operations):
        for operation in operations:
            view = operation.apply(view, view)
        return view

    def enter(node, state):
        return SetState(node, f"boot{node}", state, 9.0, "")

    starting = apply(View(), Coming(2, "boot2", 5.0, 3.0), Coming(1, "boot1", 6.0, 4.0))
    assert (choose_reference(starting), starting.booted) == (2, 3.0)
    assert choose_reference(apply(starting, enter(1, NodeState.UP))) == 1
    assert choose_reference(apply(starting, enter(2, NodeState.KCLEANUP))) is None

# SPDX-License-Identifier: GPL-2.0-or-later
"""The soak test's faults follow from the seed, and its patience from the host's load."""

from __future__ import annotations

import itertools

import pytest

from soak import patience
from soak.admission import DEATHS
from soak.history import NODES
from soak.plan import ENDS_DAEMON, KINDS, plan_rounds, spared_node


def plan(seed, disks=1, count=200):
    return list(itertools.islice(plan_rounds(seed, disks), count))


def test_a_seed_fixes_the_faults():
    assert plan(1) == plan(1) != plan(2)


@pytest.mark.parametrize("seed", range(3))
def test_the_first_rounds_have_each_kind_and_pairs(seed):
    rounds = plan(seed, count=len(KINDS))
    assert sorted(steps[0].kind for steps in rounds) == sorted(KINDS)
    assert {len(steps) for steps in rounds} == {1, 2}


@pytest.mark.parametrize("seed", range(3))
def test_one_node_keeps_its_daemons_and_the_mirror_keeps_a_half(seed):
    rounds = plan(seed, disks=2)
    struck = {step.node for steps in rounds for step in steps if step.kind in ENDS_DAEMON}
    assert struck == set(NODES) - {spared_node(seed)}
    assert {1, 2} not in [{step.node for step in steps if step.kind in DEATHS} for steps in rounds]


@pytest.mark.parametrize(
    ("passed_s", "load", "counted_s"), [(1, 0.5, 1), (1, 8, 0.25), (1, 1000, 0.1), (600, 0, 2)]
)
def test_a_loaded_or_stopped_host_uses_up_little_patience(passed_s, load, counted_s):
    assert patience.count_fairly(passed_s, load, cpus=2) == counted_s


def test_a_hang_is_a_violation_that_names_what_is_missing(monkeypatch):
    monkeypatch.setattr(patience, "PATIENCE_S", 0.001)
    monkeypatch.setattr(patience, "LOOK_S", 0.01)
    looks = iter([["a move"], []])
    patience.wait_for_none(lambda: next(looks), "it has ended")
    with pytest.raises(patience.Violation, match="until it has ended: a move"):
        patience.wait_for_none(lambda: ["a move"], "it has ended")

# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's verdicts on silent nodes, in simulated time."""

from __future__ import annotations

import itertools
import signal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common.arbiter import Arbiter
from ssi.host.cluster.supervisor.decisions.suspects import CUT_OFF, Decision, Suspects
from ssi.host.nodes.activity import Activity, Doing
from ssi.host.uml.activity import sum_up

TOKEN_MS = 2000
IDLE = Activity(Doing.IDLE, 0)


def make(count, joiners=()):
    arbiter, nodes = Arbiter(), frozenset(range(1, count + 1))
    for node in nodes:
        arbiter.started(node)
        arbiter.saw(node, nodes)
        if node not in joiners:
            arbiter.mounted(node)
    return Suspects(arbiter)


def watch_third(look, joiners=()):
    """Let node 1 miss node 3; return the time and the first decision."""
    suspects = make(3, joiners)
    for half in itertools.count():
        if decisions := suspects.report(1, frozenset({2}), {3: look(half / 2)}, half / 2, TOKEN_MS):
            return half / 2, *decisions
    raise AssertionError


@pytest.mark.parametrize(
    ("look", "after_s", "why"),
    [
        (lambda _: IDLE, 3, "hung"),
        (lambda now: Activity(Doing.RUNNABLE, now), 3, "hung"),
        (lambda now: Activity(Doing.RUNNABLE, now / 4), 12, "hung"),
        (lambda now: Activity(Doing.RUNNABLE, now / 100), 30, "did not run"),
        (lambda _: Activity(Doing.HELD, 7), 30, "did not run"),
    ],
)
def test_only_the_time_in_which_a_node_ran_counts(look, after_s, why):
    at_s, decision = watch_third(look)
    assert (at_s, decision.node) == (after_s, 3)
    assert why in decision.why


@pytest.mark.parametrize(("count", "hung", "witness"), [(3, 3, 1), (2, 1, 2)])
def test_an_old_report_does_not_make_a_hang_a_split(count, hung, witness):
    """A node's last report may come after its new ring."""
    suspects, others = make(count), frozenset(range(1, count + 1)) - {hung, witness}
    suspects.report(hung, others, {}, 0, TOKEN_MS)
    reports = (
        suspects.report(witness, others, {hung: IDLE}, half / 2, TOKEN_MS) for half in range(20, 99)
    )
    [decision] = next(filter(None, reports))
    assert decision.node == hung
    assert "hung" in decision.why


def test_a_silent_joiner_only_leaves_the_ring():
    assert watch_third(lambda _: IDLE, joiners={3}) == (3, Decision(3, None))


def test_a_joiner_has_no_node_killed():
    suspects = make(2, joiners={2})
    assert not any(suspects.report(2, frozenset(), {1: IDLE}, now, TOKEN_MS) for now in range(60))


def test_a_witness_that_stood_still_proves_nothing():
    suspects = make(2)
    assert not any(suspects.report(1, frozenset(), {2: IDLE}, now, TOKEN_MS) for now in (0, 600))


def test_late_reports_do_not_lengthen_a_spoilt_commit():
    """A joiner has left node 3 in corosync's commit for a token time, and node 1's ssid is busy."""
    suspects = make(3)
    arrivals = [0.5, 1, 2.5, 4]  # sent at 0.5, 1, 1.5 and 2
    assert not any(suspects.report(1, frozenset({2}), {3: IDLE}, now, TOKEN_MS) for now in arrivals)


def test_a_witness_that_drops_joins_has_no_node_killed():
    suspects = make(2)
    for now in range(60):
        assert not suspects.report(1, frozenset(), {2: IDLE}, now, TOKEN_MS)
        assert not suspects.report(2, frozenset({1}), {}, now + 0.5, TOKEN_MS)


def test_one_answer_or_a_new_ring_ends_a_suspicion():
    suspects = make(2)
    for now in range(60):
        if now % 6 == 3:
            suspects.forget(1)
        assert not suspects.report(1, frozenset(), {2: IDLE} if now % 6 else {}, now, TOKEN_MS)


@given(st.lists(st.integers(0, 3), min_size=2, max_size=7), st.randoms(use_true_random=False))
def test_the_largest_side_of_a_split_lives(labels, chance):
    """The nodes wait for a CPU at each look, but their reports show that they run."""
    side_of = {
        node: frozenset(n for n, other in enumerate(labels, 1) if other == label)
        for node, label in enumerate(labels, 1)
    }
    suspects, living = make(len(labels)), set(side_of)
    clock = itertools.count()
    for _ in range(30):
        for witness in chance.sample(sorted(living), len(living)):
            silent = dict.fromkeys(living - side_of[witness], Activity(Doing.RUNNABLE, 0))
            now_s = next(clock) / 2 / len(labels)
            for decision in suspects.report(
                witness, side_of[witness] & living, silent, now_s, TOKEN_MS
            ):
                assert decision.why == CUT_OFF
                living.remove(decision.node)
    assert living == max(side_of.values(), key=lambda side: (len(side), -min(side)))


@pytest.mark.parametrize(
    ("kernel", "process", "doing"),
    [
        ("S", "S", Doing.IDLE),
        ("S", "t", Doing.IDLE),
        ("S", "R", Doing.RUNNABLE),
        ("T", "T", Doing.HELD),
        ("t", "S", Doing.HELD),
        ("S", "D", Doing.HELD),
    ],
)
def test_a_node_does_what_its_processes_do(kernel, process, doing):
    stats = {7: [kernel, *"0" * 40], 8: [process, *"0" * 40]}
    assert sum_up(7, stats) == Activity(doing, 0)


def test_a_kernel_that_waits_for_its_turn_is_not_idle():
    blocked = str(1 << signal.SIGALRM - 1)
    assert sum_up(7, {7: ["S", *"0" * 28, blocked]}).doing is Doing.RUNNABLE

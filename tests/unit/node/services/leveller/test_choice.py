# SPDX-License-Identifier: GPL-2.0-or-later
"""Which process moves where, and where a new one begins."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.services.leveller.choice import (
    MOVE_S,
    REST_S,
    Job,
    Load,
    choose_move,
    choose_place,
    choose_relief,
    estimate_gain,
)

IDLE = Load(0.0, 1, 1.0, 1000, 800)
LONG = Job(40000, 1.0, 60.0, 60.0, 10)


def busy(wanted: float, **changes: Any) -> Load:
    return dataclasses.replace(IDLE, wanted=wanted, **changes)


@pytest.mark.parametrize(
    ("here", "there", "target"),
    [
        (2.0, 0.0, 2),
        (3.0, 1.0, 2),
        (7.0, 5.0, 2),
        (1.0, 0.0, None),
        (2.0, 1.0, None),
        (2.2, 0.9, None),
        (5.0, 4.0, None),
    ],
)
def test_a_process_moves_if_that_makes_the_nodes_more_alike(
    here: float, there: float, target: int | None
) -> None:
    move = choose_move([LONG], busy(here), {2: busy(there)})
    assert (move and move.node) == target
    if move:
        # The process then stays on the target.
        assert choose_move([LONG], busy(there + 1), {1: busy(here - 1)}) is None


def test_it_goes_to_the_fastest_node() -> None:
    move = choose_move([LONG], busy(1.0), {2: busy(0.0, speed=1.05), 3: busy(0.0, speed=2.0)})
    assert move
    assert move.node == 3


def test_as_many_as_there_are_cpus_do_not_wait() -> None:
    assert choose_move([LONG], busy(4.0, processors=4), {2: busy(0.0, processors=4)}) is None
    assert choose_move([LONG], busy(6.0, processors=4), {2: busy(0.0, processors=4)})


@pytest.mark.parametrize(
    "changes",
    [
        {"here_s": 0.5},
        {"has_moved": True, "here_s": REST_S - 0.1},
        {"wanted": 0.1},
        {"ran_s": MOVE_S / 4},
        {"memory_mib": 750},
    ],
)
def test_who_stays(changes: dict[str, Any]) -> None:
    job = dataclasses.replace(LONG, **changes)
    assert choose_move([job], busy(2.0), {2: IDLE}) is None


def test_a_forked_worker_leaves_at_once_and_a_program_of_its_age_stays():
    young = dataclasses.replace(LONG, ran_s=0.1, here_s=0.2)
    worker = dataclasses.replace(young, is_worker=True)
    assert choose_move([young], busy(2.0), {2: IDLE}) is None
    assert choose_move([worker], busy(2.0), {2: IDLE})
    assert choose_move([worker], busy(1.0), {2: IDLE}) is None
    assert choose_move([dataclasses.replace(worker, has_moved=True)], busy(2.0), {2: IDLE}) is None


def test_what_has_run_longest_gains_most() -> None:
    jobs = [dataclasses.replace(LONG, pid=pid, ran_s=ran_s) for pid, ran_s in ((1, 5), (2, 9))]
    move = choose_move(jobs, busy(2.0), {2: IDLE})
    assert move
    assert move.job.pid == 2
    assert move.gain_s == pytest.approx(estimate_gain(jobs[1], busy(2.0), IDLE))


def test_a_node_short_of_memory_gives_away_the_smallest_that_is_enough() -> None:
    jobs = [
        dataclasses.replace(LONG, pid=size, memory_mib=size, wanted=0) for size in (10, 60, 90, 300)
    ]
    short = busy(0.0, free_mib=20)
    others = {2: busy(0.0, free_mib=500), 3: IDLE}
    move = choose_relief(jobs, short, others)
    assert move
    assert (move.job.pid, move.node) == (90, 3)
    largest = choose_relief(jobs[:2], short, others)
    assert largest
    assert largest.job.pid == 60
    assert choose_relief(jobs, IDLE, others) is None
    assert choose_relief(jobs[3:], short, {2: busy(0.0, free_mib=350)}) is None


def test_without_memory_all_is_slow() -> None:
    assert busy(1.0, free_mib=0).cost == pytest.approx(10)
    assert busy(1.0, free_mib=100).cost == 1


def test_a_new_process_begins_here_unless_another_node_is_clearly_better() -> None:
    assert choose_place(1, 0, {1: IDLE, 2: IDLE, 3: IDLE}, 2) == 2
    assert choose_place(1, 0, {1: busy(0.2), 2: IDLE}, 1) == 1
    assert choose_place(1, 0, {1: busy(1.0), 2: IDLE, 3: IDLE}, 1) == 2
    assert choose_place(1, 0, {1: busy(2.0), 2: busy(1.0), 3: busy(0.5)}, 1) == 3
    assert choose_place(1, 0, {}, 1) is None


@pytest.mark.parametrize(
    "wrong",
    [
        {"wanted": "2"},
        {"wanted": float("nan")},
        {"processors": 0},
        {"speed": 0},
        {"memory_mib": 0},
        {"free_mib": -1},
    ],
)
def test_refuses(wrong: dict[str, Any]) -> None:
    good = wire.decode(wire.encode(IDLE))
    assert wire.load(Load, good) == IDLE
    with pytest.raises(ProtocolError):
        wire.load(Load, {**good, **wrong})

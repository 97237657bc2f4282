# SPDX-License-Identifier: GPL-2.0-or-later
"""Where a new program begins: by the run queue here, and by corrected reports of other nodes."""

import dataclasses
import time
from types import SimpleNamespace

import pytest

from ssi.node.base.pids import first_pid
from ssi.node.services.leveller.choice import Load
from ssi.node.services.leveller.loads import Loads
from ssi.node.services.leveller.measuring import MeasuredProcess
from ssi.node.services.leveller.placing import count_queue, find_limit
from ssi.node.services.leveller.programs import ProgramScores

IDLE = Load(0.0, 1, 1.0, 1000, 800)
OURS, THEIRS = first_pid(1) + 7, first_pid(3) + 7


def load(**changes):
    return dataclasses.replace(IDLE, **changes)


@pytest.mark.parametrize(
    ("here", "there", "limit"),
    [
        (IDLE, IDLE, 1),
        (load(wanted=9.0), IDLE, 1),
        (IDLE, load(wanted=2.0), 3),
        (load(processors=4), IDLE, 4),
        (IDLE, load(speed=2.0), 0),
        (load(free_mib=0), IDLE, 0),
        (IDLE, load(wanted=1000.0), None),
    ],
)
def test_the_run_queue_from_which_programs_begin_elsewhere(here, there, limit):
    assert find_limit({1: here, 2: there, 3: load(wanted=2000.0)}, 1) == limit


def test_no_program_leaves_a_lone_node_or_a_node_that_is_switched_off():
    assert find_limit({1: IDLE}, 1) is None
    assert find_limit({2: IDLE, 3: IDLE}, 1) is None


@pytest.mark.parametrize(
    ("facts", "count"),
    [
        ({"is_running": True}, 1),
        ({"wanted": 0.9}, 0),
        ({"wanted": 2.5}, 2.5),
        ({"is_running": True, "is_fork": True}, 0),
        ({"is_running": True, "is_fork": True, "ran_s": 0.1}, 1),
        ({"is_running": True, "name": "place"}, 0),
        ({"pid": 6, "name": "place"}, 1),
    ],
)
def test_what_counts_on_the_run_queue(facts, count):
    assert count_queue([MeasuredProcess(**{"pid": 5, "file": -1, **facts})], {6}) == count


@pytest.fixture
def away():
    return set()


@pytest.fixture
def loads(away):
    view = SimpleNamespace(events=(), members={1, 2})
    cluster = SimpleNamespace(node=1, state=SimpleNamespace(view=view))
    return Loads(cluster, SimpleNamespace(serve=lambda *_: None), away.__contains__)


def test_a_job_counts_once_from_its_start_to_its_end_whatever_the_reports_say(loads, away):
    loads.put(2, IDLE)
    away.add(OURS)
    loads.expect(2, 1.0, OURS)
    assert loads.list_all()[2].wanted == 1
    loads.put(2, load(wanted=2.0, guests=((OURS, 1.0), (THEIRS, 1.0))))
    assert loads.list_all()[2].wanted == 2
    assert loads.list_foreign()[2].wanted == 1
    away.clear()
    loads.forget(OURS)
    assert loads.list_all()[2].wanted == 1


def test_an_older_job_counts_with_what_it_really_wants(loads, away, monkeypatch):
    away.add(OURS)
    loads.expect(2, 1.0, OURS)
    later = time.monotonic() + 2
    monkeypatch.setattr(time, "monotonic", lambda: later)
    loads.put(2, load(wanted=0.25, guests=((OURS, 0.25),)))
    assert loads.list_all()[2].wanted == 0.25


@pytest.mark.parametrize(
    ("runs", "is_light"),
    [("s", True), ("l", False), ("lls", False), ("ssssl", False), ("ssslss", True)],
)
def test_a_few_short_runs_do_not_outweigh_long_runs(tmp_path, runs, is_light):
    programs = ProgramScores(tmp_path / "staying")
    for run in runs:
        programs.learn(9, light=run == "s")
    assert programs.light == ({9} if is_light else set())

# SPDX-License-Identifier: GPL-2.0-or-later
"""No node writes after it was declared dead, and each request ends, in random stories.

Standalone nodes have stories and checks of their own.

SIMULATION_RUNS and SIMULATION_SEED choose other runs than CI's; a failure names its seed.
"""

import os

import pytest

from simulation.host.standalone import StandaloneWorld
from simulation.host.standalone_stories import play_standalone
from simulation.host.stories import play_at_random
from simulation.host.world import simulate
from ssi.common.arbiter import Arbiter
from ssi.host.cluster.supervisor.decisions import fencing, reports
from ssi.host.cluster.supervisor.decisions.exports import Exports

RUNS = int(os.environ.get("SIMULATION_RUNS", "150"))
SEED = int(os.environ.get("SIMULATION_SEED", "1"))
MOST_SEARCHED = 2000


def test_the_invariants_hold(caplog):
    for seed in range(SEED, SEED + RUNS):
        caplog.clear()
        simulate(play_at_random, seed)


def test_the_invariants_of_standalone_nodes_hold(caplog):
    for seed in range(SEED, SEED + RUNS):
        caplog.clear()
        simulate(play_standalone, seed, StandaloneWorld)


# -- faults that the supervisor once had, which the simulation must find ---------------------------


def ignore_the_agents_age(monkeypatch):
    """A slow fence agent has the victim's next boot killed; mended by 47322718."""
    monkeypatch.setattr(fencing, "_is_for_earlier_boot", lambda *_: False)


def admit_before_the_fence_is_recorded(monkeypatch):
    """Mended by dae1dd57."""
    monkeypatch.setattr(Arbiter, "confirmed", lambda *_: None)


def spare_a_node_that_cannot_leave(monkeypatch):
    """All other nodes wait for its end; mended by c6f1269c."""

    def note(_, member, trouble):
        member.trouble = trouble.text

    monkeypatch.setattr(reports, "on_trouble", note)


# -- and two breaches of the rule that it guards ---------------------------------------------------


def forget_the_servers_writes(monkeypatch):
    monkeypatch.setattr(Exports, "find_holder", lambda *_: 0)


def confirm_a_kill_at_once(monkeypatch):
    judge = fencing._judge

    def judge_hastily(state, fence):
        judge(state, fence)
        fence.victim = None

    monkeypatch.setattr(fencing, "_judge", judge_hastily)


FAULTS = {
    ignore_the_agents_age: "the healthy node.* is killed",
    admit_before_the_fence_is_recorded: "expels the victim's next boot",
    spare_a_node_that_cannot_leave: "do not settle",
    forget_the_servers_writes: "writes after it was declared dead",
    confirm_a_kill_at_once: "writes after it was declared dead",
}


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_a_fault_is_found(monkeypatch, fault):
    fault(monkeypatch)

    def search():
        for seed in range(MOST_SEARCHED):
            simulate(play_at_random, seed)

    with pytest.raises(AssertionError, match=FAULTS[fault]):
        search()

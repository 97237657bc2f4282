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
from simulation.host.world import World, simulate
from ssi.common.arbiter import Arbiter
from ssi.common.hostmessages import LeaveCluster
from ssi.host.cluster.supervisor.decisions import detection, fencing, life, reports, starting
from ssi.host.cluster.supervisor.decisions.effects import Finish, Tell
from ssi.host.cluster.supervisor.decisions.exports import Exports
from ssi.host.cluster.supervisor.decisions.member import Stage
from ssi.host.cluster.supervisor.decisions.rules import RingRules, StandaloneRules
from ssi.host.cluster.supervisor.timeline import HostTimeline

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


def search(story, world_class):
    for seed in range(MOST_SEARCHED):
        simulate(story, seed, world_class)


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_a_fault_is_found(monkeypatch, fault):
    fault(monkeypatch)
    with pytest.raises(AssertionError, match=FAULTS[fault]):
        search(play_at_random, World)


# -- a breach of each check of standalone nodes ----------------------------------------------------


def treat_many_as_a_ring(monkeypatch):
    monkeypatch.setattr(StandaloneRules, "has_large_ring", RingRules.has_large_ring)


def isolate_booting_nodes(monkeypatch):
    monkeypatch.setattr(starting, "_find_apart", lambda state: frozenset(state.launching))


def admit_at_hello(monkeypatch):
    hello = reports.on_hello

    def admit(state, member, message):
        hello(state, member, message)
        state.arbiter.saw(member.number, frozenset({member.number}))

    monkeypatch.setattr(reports, "on_hello", admit)


def tell_corosync_of_a_death(monkeypatch):
    monkeypatch.setattr(StandaloneRules, "on_death", staticmethod(detection.on_death))


def kill_all_at_a_death(monkeypatch):
    def kill(_, state, __):
        life.kill_all(state, state.members.values())

    monkeypatch.setattr(StandaloneRules, "on_death", kill)


def end_with_the_last_node(monkeypatch):
    def finish(_, state, member):
        if member.is_leaving and not (state.members or state.rebooting):
            state.emit(Finish())

    monkeypatch.setattr(StandaloneRules, "on_death", finish)


def reboot_together(monkeypatch):
    advance = StandaloneRules.advance

    def wait_for_all(rules, state):
        if not state.members:
            advance(rules, state)

    monkeypatch.setattr(StandaloneRules, "advance", wait_for_all)


def forget_removals(monkeypatch, is_forgotten):
    remove = life.on_remove

    def remove_or_kill(state, members):
        remove(state, [member for member in members if not is_forgotten(member)])
        life.kill_all(state, members)

    monkeypatch.setattr(life, "on_remove", remove_or_kill)


def forget_the_removal_of_a_leaving_node(monkeypatch):
    forget_removals(monkeypatch, lambda member: member.is_leaving)


def forget_the_removal_of_a_booting_node(monkeypatch):
    forget_removals(monkeypatch, lambda member: member.stage is Stage.BOOTING)


def hide_a_stop_from_a_new_node(monkeypatch):
    hello = reports.on_hello

    def hide(state, member, message):
        hello(state, member, message)
        if state.is_stopping and not message.restarted:
            state.effects.remove(Tell(member.number, LeaveCluster()))

    monkeypatch.setattr(reports, "on_hello", hide)


def show_a_restarted_ssid_as_a_boot(monkeypatch):
    on_phase = HostTimeline._on_phase

    def show(timeline, node, phase):
        timeline._up.clear()
        on_phase(timeline, node, phase)

    monkeypatch.setattr(HostTimeline, "_on_phase", show)


def show_no_death(monkeypatch):
    monkeypatch.setattr(HostTimeline, "_on_death", lambda *_: None)


STANDALONE_FAULTS = {
    treat_many_as_a_ring: "a standalone node gets AddJournals",
    isolate_booting_nodes: "is isolated",
    admit_at_hello: "a standalone node gets Vote",
    tell_corosync_of_a_death: "gets a packet for corosync",
    kill_all_at_a_death: "nobody asked to kill",
    end_with_the_last_node: "the cluster ends unasked",
    reboot_together: "does not reboot",
    forget_the_removal_of_a_leaving_node: "nobody asked to boot",
    forget_the_removal_of_a_booting_node: "the removed node.* is lost",
    hide_a_stop_from_a_new_node: "a stop kills a healthy node",
    show_a_restarted_ssid_as_a_boot: "not shown just once",
    show_no_death: "dies without an event",
}


@pytest.mark.parametrize("fault", STANDALONE_FAULTS, ids=lambda fault: fault.__name__)
def test_a_fault_with_standalone_nodes_is_found(monkeypatch, fault):
    fault(monkeypatch)
    with pytest.raises(AssertionError, match=STANDALONE_FAULTS[fault]):
        search(play_standalone, StandaloneWorld)

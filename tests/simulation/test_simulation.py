# SPDX-License-Identifier: GPL-2.0-or-later
"""A process runs once, gets its signals, and ends once for its parent, whatever dies meanwhile.

A failure prints its seed and its history. SIMULATION_SEED is the first seed, and SIMULATION_RUNS
their number.
"""

from __future__ import annotations

import asyncio
import dataclasses
import os
import re

import pytest

from simulation.kernel import PID
from simulation.story import Story
from simulation.world import NODES, simulate
from ssi.node.migration.move.arrivals import Arrivals
from ssi.node.migration.move.inspection import Inspection
from ssi.node.process.calls.remote import RemoteCalls
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle.effects import Do
from ssi.node.process.table.bodies import Bodies
from ssi.node.process.table.groups import Groups
from ssi.node.process.table.recovery import Recovery
from support.marks import slowly

RUNS = int(os.environ.get("SIMULATION_RUNS", "200"))
SEED = int(os.environ.get("SIMULATION_SEED", "0"))
MOST_SEARCHED = 3000
BAD_LUCK = 0.05

BY_PEOPLE = (
    "move",
    "signal_ghost",
    "signal_by_ssid",
    "signal_group",
    "stop",
    "resume",
    "exit",
    "kill_copy",
    "kill_ghost",
    "kill_by_ssid",
)
FAULTS = ("kill_ssid", "crash", "cut", "kill_parent_proxy")
DELAYS_S = (0, 0.002, 0.01, 0.03, 0.1, 0.5)


async def play(story, always, others):
    """A story has only some kinds of actions, so that these meet often."""
    world, chance = story.world, story.world.random
    actions = [*always, *chance.choices(others, k=4)]
    for _ in range(chance.randint(6, 16)):
        await asyncio.sleep(chance.choice(DELAYS_S))
        action, pid = chance.choice(actions), chance.choice(list(story.parents))
        node, number = world.nodes[chance.choice(NODES)], chance.randint(0, 20)
        world.log(node, "ACTION", action, pid, number)
        getattr(story, action)(pid, node, number)


async def one_process(world):
    """At the end, the process leaves a child behind in its group."""
    story = Story(world)
    await story.begin(by_onnode=world.random.random() < 0.5)
    await play(story, ["move", "kill_ssid"], BY_PEOPLE + FAULTS)
    await story.settle()
    story.fork(PID)
    await story.finish(parent_first=True)


async def parent_and_child(world):
    story = Story(world)
    await story.begin(by_onnode=world.random.random() < 0.5)
    await asyncio.sleep(1)
    story.fork(PID)
    await play(story, ["move"] * 4, BY_PEOPLE + FAULTS)
    await story.finish(parent_first=world.random.random() < 0.3)


async def child_of_another_home(world):
    """The child's home may die without the parent's home."""
    story = Story(world)
    await story.begin(by_onnode=True)
    await asyncio.sleep(1)
    story.fork(PID)
    for pid in world.random.sample(list(story.parents), k=2):
        await story.move(pid, world.nodes[world.random.choice([1, 3])])
    world.nodes[2].fuse = world.random.randint(0, 20), world.random.random() < 0.7
    await play(
        story, ["move", "move", "kill_intermediate_ghost"], ("exit", "stop", "kill_ssid", "cut")
    )
    await story.finish(parent_first=world.random.random() < 0.3)


async def growing_tree(world):
    story = Story(world)
    await story.begin(by_onnode=world.random.random() < 0.5)
    await asyncio.sleep(1)
    story.fork(story.fork(PID))
    others = "exit", "signal_ghost", "signal_by_ssid", "stop", "resume", "kill_ssid", "cut", "crash"
    for _ in range(2):
        await play(story, ["move_tree"] * 3 + ["fork"], others)
        await story.settle()
    await story.finish()


@pytest.mark.parametrize(
    "story", [one_process, parent_and_child, child_of_another_home, growing_tree]
)
@pytest.mark.parametrize("offset", [0, *slowly(1)])
def test_the_invariants_hold(story, offset):
    """`make test` tries every other seed."""
    for seed in range(SEED + offset, SEED + RUNS, 2):
        simulate(story, seed, bad_luck=BAD_LUCK)


# -- faults that ssid once had, which the simulation must find -----------------------------------


def ask_only_once(monkeypatch):
    """The body's node is asked before it has started the body, or after the body has left."""

    def ask(self, request):
        return self._rpc.ask(self._locator.find(request.pid), request)

    monkeypatch.setattr(RemoteCalls, "_ask_started", ask)


def answer_too_early(monkeypatch):
    """A new ssid answers before it knows its bodies."""
    monkeypatch.setattr(Recovery, "_hold_back", lambda _, handler, _stage: handler)


def wake_no_ghost(monkeypatch):
    """ssid waits for the connection of a stopped ghost whose body has ended."""
    on_seen = life.on_seen

    def see(*event):
        ghost = on_seen(*event)
        return dataclasses.replace(ghost, effects=tuple(set(ghost.effects) - {Do.WAKE}))

    monkeypatch.setattr(life, "on_seen", see)


def miss_a_parent_proxys_end(monkeypatch):
    """Nobody listens for the end of a process that has replaced its stand-in."""
    on_job = Bodies._on_job
    monkeypatch.setattr(
        Bodies, "_on_job", lambda self, key, status: "standin" in key or on_job(self, key, status)
    )


def report_no_groups(monkeypatch):
    """A group's home knows other nodes only through ghosts."""
    monkeypatch.setattr(Groups, "report", lambda *_: asyncio.sleep(0))


def signal_the_frozen_copy(monkeypatch):
    """A signal reaches a body after its images have been written."""
    monkeypatch.setattr(RemoteCalls, "_await_move", lambda *_: asyncio.sleep(0))


def cross_parent_and_child(monkeypatch):
    """A parent arrives on the node that its child is leaving."""
    monkeypatch.setattr(Arrivals, "_wait_children", lambda *_: asyncio.sleep(0))
    monkeypatch.setattr(Inspection, "_check_relatives", lambda *_: None)


# These faults need an order of events that `one_process` seldom has, so each gets its own story.


async def begin_away(world):
    story = Story(world)
    await story.begin(by_onnode=True)
    await story.settle()
    return story


async def killed_while_stopped(world):
    story = await begin_away(world)
    story.stop()
    await story.settle()
    story.home.kill_ssid()
    story.kill_copy(PID)
    await story.finish()


async def child_left_in_the_group(world):
    story = await begin_away(world)
    story.fork(PID)
    await story.finish(parent_first=True)


async def signals_during_a_move(world):
    story = await begin_away(world)
    story.move(PID, world.nodes[3])
    for _ in range(20):
        await asyncio.sleep(0.01)
        story.signal_by_ssid(PID, story.home, 0)
    await story.finish()


async def restart_during_a_start(world):
    story = Story(world)
    await story.begin(by_onnode=True)
    story.kill_ssid(PID, world.nodes[2], world.random.randint(1, 10))
    story.signal_ghost(PID)
    await story.finish()


FORMER_FAULTS = {
    cross_parent_and_child: (parent_and_child, "the parent has"),
    ask_only_once: (one_process, "the process is not found|a signal is lost|survived"),
    answer_too_early: (
        restart_during_a_start,
        "the parent has|a signal is lost|a record is left|hangs",
    ),
    wake_no_ghost: (killed_while_stopped, "the parent has not heard"),
    miss_a_parent_proxys_end: (parent_and_child, "the parent has|held for ever|record is left"),
    report_no_groups: (child_left_in_the_group, "a signal is lost"),
    signal_the_frozen_copy: (signals_during_a_move, "a signal is lost|survived"),
}


def find_failure(story):
    for seed in range(MOST_SEARCHED):
        try:
            simulate(story, seed, bad_luck=BAD_LUCK)
        except AssertionError as error:
            return seed, str(error)
    pytest.fail("no story fails")


@pytest.mark.parametrize("fault", FORMER_FAULTS, ids=lambda fault: fault.__name__)
def test_a_former_fault_is_found(monkeypatch, fault):
    story, expected = FORMER_FAULTS[fault]
    with monkeypatch.context() as patches:
        fault(patches)
        seed, message = find_failure(story)
    assert re.search(expected, message)
    simulate(story, seed, bad_luck=BAD_LUCK)

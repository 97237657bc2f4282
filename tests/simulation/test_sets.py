# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes of one move arrive together, stay together or die together."""

from __future__ import annotations

import functools
import itertools
import signal

import pytest

from simulation.kernel import PID
from simulation.story import Story
from simulation.world import simulate

TARGET = 3


async def make_tree(world, kind):
    """Return a story with three generations on one node."""
    story = Story(world)
    await story.begin(by_onnode=kind == "mixed")
    await story.settle()
    story.fork(story.fork(PID))
    if kind == "bodies":
        assert not await move_all(story, 2)
        await story.settle()
    return story


def move_all(story, target):
    return story.move_tree(PID, story.world.nodes[target])


@pytest.mark.parametrize("dies", ["ssid", "node"])
@pytest.mark.parametrize("side", ["source", "target"])
@pytest.mark.parametrize("kind", ["at home", "bodies", "mixed"])
def test_a_death_after_any_effect_keeps_them_together(kind, side, dies):
    source = 1 if kind == "at home" else 2
    outcomes = []

    async def play(effects, world):
        story = await make_tree(world, kind)
        world.nodes[source if side == "source" else TARGET].fuse = effects, dies == "node"
        move_all(story, TARGET)
        await story.settle()
        places = {story.where(pid) for pid in story.parents}
        assert len(places) == 1, "the family is torn apart"
        outcomes.append((places.pop(), bool(world.restarts)))
        await story.finish()

    for effects in itertools.count():
        simulate(functools.partial(play, effects), effects)
        if not outcomes[-1][1]:
            break
    assert len(outcomes) > 10
    assert outcomes[-1] == (TARGET, False)
    assert dies == "node" or all(place for place, _ in outcomes)


@pytest.mark.parametrize("kind", ["at home", "bodies"])
def test_a_member_that_is_killed_meanwhile_dies_alone(kind):
    async def play(world):
        story = await make_tree(world, kind)
        _, child, last = story.parents
        world.nodes[TARGET].faults["arrival-begun"] = lambda _: story.kill_ghost(last)
        move_all(story, TARGET)
        await story.settle()
        assert story.where(PID) == story.where(child) != 0
        assert world.exits[last] == [signal.SIGKILL]
        await story.finish()

    simulate(play, 0)


@pytest.mark.parametrize("side", [2, TARGET], ids=["target", "source"])
def test_descendants_return_to_their_ghosts_whenever_ssid_dies(side):
    outcomes = []

    async def play(effects, world):
        story = await make_tree(world, "mixed")
        assert not await move_all(story, TARGET)
        await story.settle()
        world.nodes[side].fuse = effects, False
        move_all(story, 2)
        await story.settle()
        [place] = {story.where(pid) for pid in story.parents}
        assert place
        outcomes.append((place, bool(world.restarts)))
        for pid in story.parents:
            story.signal_by_ssid(pid, story.home, 0)
        await story.finish()

    for effects in itertools.count():
        simulate(functools.partial(play, effects), effects)
        if not outcomes[-1][1]:
            break
    assert outcomes[-1] == (2, False)


def test_a_family_with_a_descendant_elsewhere_stays():
    async def play(world):
        story = await make_tree(world, "at home")
        *_, last = story.parents
        assert not await story.move(last, world.nodes[2])
        assert f"its descendant {last} runs on node2" in await move_all(story, TARGET)
        assert [story.where(pid) for pid in story.parents] == [1, 1, 2]
        await story.finish()

    simulate(play, 0)

# SPDX-License-Identifier: GPL-2.0-or-later
"""A fault at each named point of a move, and the orders in which relatives move."""

from __future__ import annotations

import asyncio
import errno
import functools
import signal

import pytest

from simulation.criu import Criu, Restored
from simulation.ghost import GhostProgram
from simulation.kernel import PID, ROOT, STOPPED
from simulation.outcomes import DEATHS, ENDS, HOME, MOVES, POINTS, SOURCE, STAYS, TARGET, WAYS
from simulation.story import EXITED, Story
from simulation.world import simulate
from ssi.node.migration.move.pinning import Pin
from ssi.node.process.calls.remote import STARTS_S
from ssi.node.process.lifecycle.body import BodyPhase, on_drop
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.relatives.childproxies import KEPT_S
from ssi.node.process.table.inquiries import Reply

SEEDS = range(2)


def run(play):
    """Play a story under several timings, and check that it leaves nothing."""

    async def whole(world):
        story = Story(world)
        await story.begin()
        await play(story, world.nodes)
        await story.finish()

    for seed in SEEDS:
        simulate(whole, seed)


async def move(story, pid, node):
    assert not await story.move(pid, story.world.nodes[node])
    await story.settle()
    assert story.where(pid) == node


def set_fault(node, point, kind=""):
    """Do what base/faults.py does."""

    def kill_criu(pid):
        if process := node.processes.get(pid):
            process.end()

    faults = {"": lambda _: node.kill_ssid(), "criu": kill_criu, "cut": lambda _: node.cut()}
    node.faults[point] = faults[kind]


async def check_outcome(story, pid, outcome, source, target):
    if outcome == ENDS:
        story.statuses[pid].add(signal.SIGKILL)
    await story.settle()
    assert not any(node.faults for node in story.world.nodes.values()), "a point is not reached"
    assert story.where(pid) == {STAYS: source, MOVES: target, ENDS: 0}[outcome]


@pytest.mark.parametrize(
    ("way", "point", "kind", "outcome"),
    [
        (way, point, kind, outcome)
        for point, kinds in POINTS.items()
        for kind, ways in kinds.items()
        for way, outcome in ways.items()
        if point != "device-opening"
    ],
)
def test_something_dies(way, point, kind, outcome):
    source, target = WAYS[way]

    async def play(story, nodes):
        await move(story, PID, source)
        set_fault(nodes[source if point.startswith("departure") else target], point, kind)
        story.move(PID, nodes[target])
        await check_outcome(story, PID, outcome, source, target)

    run(play)


@pytest.mark.parametrize(("way", "point", "who", "outcome"), DEATHS)
def test_a_node_dies(way, point, who, outcome):
    source, target = WAYS[way]
    victim = {SOURCE: source, TARGET: target, HOME: 1}[who]

    async def play(story, nodes):
        await move(story, PID, source)
        nodes[target if who == TARGET else source].faults[point] = lambda _: nodes[victim].crash()
        asker = 2 if victim == 3 else 3
        story.move(PID, nodes[target], asker - 1)
        await check_outcome(story, PID, outcome, source, target)
        assert (await nodes[asker].ssid.table.remote_calls.find(PID) or 0) == story.where(PID)

    run(play)


@pytest.mark.parametrize("is_tree", [False, True], ids=["process", "tree"])
@pytest.mark.parametrize("effects", range(1, 20))
def test_a_stopped_process_survives_whenever_the_homes_ssid_dies(effects, is_tree):
    """A stopped ghost does not connect to the new ssid."""

    async def play(story, nodes):
        story.fork(PID)
        migrate = story.move_tree if is_tree else story.move
        assert not await migrate(PID, nodes[2])
        story.stop()
        await story.settle()
        story.kill_ssid(PID, nodes[1], effects)
        migrate(PID, nodes[1], 2)
        await story.settle()
        assert story.where(PID) in {1, 2}

    run(play)


def test_a_move_home_succeeds_for_its_caller_although_the_homes_ssid_dies():
    async def play(story, nodes):
        await move(story, PID, 2)
        set_fault(nodes[1], "arrival-ready")
        assert not await story.move(PID, nodes[1], 2)

    run(play)


@pytest.mark.parametrize("point", ["arrival-called", "arrival-restoring", "arrival-restored"])
def test_a_failed_move_home_can_be_repeated_while_the_ghost_comes_back(point, monkeypatch):
    turn_back = Restored._turn_back

    async def turn_back_slowly(self, **options):
        await asyncio.sleep(5)
        await turn_back(self, **options)

    monkeypatch.setattr(Restored, "_turn_back", turn_back_slowly)

    async def play(story, nodes):
        await move(story, PID, 3)
        set_fault(nodes[1], point)
        assert "broken" in await story.move(PID, nodes[1], 1)
        await move(story, PID, 1)

    run(play)


def test_a_process_stays_if_its_writes_cannot_be_synced(monkeypatch):
    async def fail(_):
        raise OSError(errno.EIO, "Input/output error")

    async def play(story, nodes):
        assert "cannot be synced: Input/output error" in await story.move(PID, nodes[2])
        await check_outcome(story, PID, STAYS, 1, 2)

    monkeypatch.setattr(Criu, "sync_root", fail)
    run(play)


def test_a_repeated_request_that_a_remnant_passes_back_home_is_answered():
    async def play(story, nodes):
        await move(story, PID, 2)
        story.fork(PID)
        set_fault(nodes[2], "departure-done")
        story.move(PID, nodes[1])
        await check_outcome(story, PID, MOVES, 2, 1)

    run(play)


FAILURES = ["arrival-called criu", "arrival-ready criu", "arrival-ended criu"]


@pytest.mark.parametrize(
    ("source", "node", "fault"),
    [*((source, 2, one) for source in (1, 3) for one in FAILURES), (1, 1, "departure-ready criu")],
)
def test_one_that_fails_to_come_to_its_parent_ends(source, node, fault):
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, PID, 2)
        await move(story, child, source)
        set_fault(nodes[node], *fault.split())
        story.move(child, nodes[2], 2)
        await check_outcome(story, child, ENDS, source, 2)
        assert story.world.exits[child] == [signal.SIGKILL]

    run(play)


def list_steps(story, way):
    """Return migrations, of which the last one takes the place of a ghost or child proxy."""
    child = story.fork(PID)
    steps = {
        "home": [(PID, 2), (PID, 1)],
        "from its home to its parent": [(PID, 2), (child, 2)],
        "to its parent": [(PID, 2), (child, 3), (child, 2)],
    }
    return steps[way]


IN_PLACE = ["home", "from its home to its parent", "to its parent"]


@pytest.mark.parametrize("side", ["source", "target"])
@pytest.mark.parametrize("way", IN_PLACE)
def test_one_that_replaces_a_ghost_lives_whenever_ssid_dies(way, side):
    has_died = True

    async def play(effects, world):
        nonlocal has_died
        story = Story(world)
        await story.begin()
        *steps, (pid, target) = list_steps(story, way)
        for step in steps:
            await move(story, *step)
        world.nodes[target if side == "target" else story.where(pid)].fuse = effects, False
        story.move(pid, world.nodes[target])
        await story.settle()
        has_died = bool(world.restarts)
        assert story.where(pid)
        await move(story, pid, target)
        await story.finish()

    effects = 0
    while has_died:
        simulate(functools.partial(play, effects), effects)
        effects += 1
    assert effects > 5


@pytest.mark.parametrize("way", IN_PLACE)
def test_the_parent_hears_of_a_death_while_the_ghost_is_away(way):
    async def play(story, nodes):
        *steps, (pid, target) = list_steps(story, way)
        for step in steps:
            await move(story, *step)
        frozen = nodes[story.where(pid)].processes[pid]

        def kill(_):
            frozen.end()
            frozen.tracer.process.end()

        nodes[target].faults["arrival-called"] = kill
        set_fault(nodes[target], "arrival-restoring", "criu")
        story.move(pid, nodes[target])
        await check_outcome(story, pid, ENDS, 0, 0)

    run(play)


TREES = {
    "to a stand-in": "C3 G2 G. P2 C. P.",
    "from a remnant": "G. P2 C2 P3 C1 C. P.",
    "to a remnant": "C2 G2 C3 P2 G. C. P.",
    "from a placeholder": "P2 C2 G2 C3 P3 G. C. P.",
}


@pytest.mark.parametrize("name", TREES)
def test_a_tree_moves_and_ends(name):
    """A step moves the parent, the child or the grandchild to a node, or ends the process."""

    async def play(story, _):
        story.fork(story.fork(PID))
        pids = dict(zip("PCG", story.parents, strict=True))
        for who, node in TREES[name].split():
            if node == ".":
                story.exit(pids[who])
                await story.settle()
                assert story.world.exits[pids[who]] == [EXITED]
            else:
                await move(story, pids[who], int(node))

    run(play)


def test_a_parent_comes_to_the_node_that_its_child_is_leaving():
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, child, 2)
        nodes[3].faults["arrival-begun"] = lambda _: nodes[3].ssid.stall(10)
        leaving = story.move(child, nodes[3])
        await asyncio.sleep(1)
        assert "its child is already being migrated" in await story.move(PID, nodes[2])
        assert not await leaving
        await move(story, PID, 2)

    run(play)


@pytest.mark.parametrize("way", [[3], [1, 3, 1]], ids=["a remnant", "a former placeholder"])
def test_a_parent_that_moves_while_stopped_keeps_its_child(way):
    async def play(story, _):
        await move(story, PID, 2)
        child = story.fork(PID)
        story.stop()
        for node in way:
            await move(story, PID, node)
        story.resume()
        story.exit(child)
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


def test_a_parent_that_ends_while_its_child_leaves_needs_no_placeholder():
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, PID, 2)
        await move(story, child, 2)
        nodes[2].faults["departure-sent"] = lambda _: story.exit(PID)
        await move(story, child, 3)
        assert child not in nodes[2].processes

    run(play)


def test_a_child_is_heard_of_after_its_parents_failed_arrival_has_cost_the_stand_in():
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, child, 2)
        set_fault(nodes[1], "departure-ready", "criu")
        assert await story.move(PID, nodes[2])
        story.exit(child)
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


def test_a_request_about_an_unknown_pid_waits_for_no_later_start():
    """On a busy node, some command is always starting."""

    async def play(_, nodes):
        table = nodes[2].ssid.table
        earlier = table.bodies.add(table.bodies.make("a1", 1, BodyPhase.STARTING))
        request = nodes[2].ssid.spawn(table.locator.locate(PID, Transit.NEW))
        await asyncio.sleep(1)
        assert not request.done()
        later = table.bodies.add(table.bodies.make("a2", 1, BodyPhase.STARTING))
        table.bodies.apply(earlier, on_drop)
        await asyncio.sleep(1)
        assert request.done()
        table.bodies.apply(later, on_drop)

    run(play)


@pytest.mark.parametrize("point", ["arrival-called", "arrival-restoring", "arrival-ready"])
def test_a_parent_keeps_its_child_although_a_failed_arrival_costs_the_remnant(point):
    async def play(story, nodes):
        await move(story, PID, 2)
        child = story.fork(PID)
        await move(story, PID, 3)
        set_fault(nodes[2], point)
        if point == "arrival-ready":
            set_fault(nodes[3], "departure-ready", "criu")
        story.move(PID, nodes[2])
        await check_outcome(story, PID, STAYS, 3, 2)
        story.exit(child)
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


def test_a_pin_reaches_a_command_whose_ghost_is_stopped_before_it_hears_of_the_start():
    async def pin(_):
        return Reply()

    async def play(world):
        story, nodes = Story(world), world.nodes
        await story.begin(by_onnode=True)
        await nodes[2].changes.wait_for(lambda: world.starts)
        nodes[1].processes[PID].stop()
        nodes[1].kill_ssid()
        await asyncio.sleep(10)
        assert Transit.STARTING in nodes[1].ssid.table.locator.transit_of(PID)
        for node in nodes.values():
            node.ssid.ics.serve(Pin.answered_by(node.ssid.table.remote_calls.pass_on(pin)))
        for node in nodes.values():
            request = node.ssid.table.remote_calls.ask_where(Pin(PID, ROOT, pinned=True))
            reply = await asyncio.wait_for(node.ssid.spawn(request), STARTS_S + 1)
            assert (reply.error, reply.node) == (0, 2)
        nodes[1].processes[PID].resume()
        await story.finish()

    simulate(play, 0)


def test_a_signal_and_a_kill_do_not_wait_for_the_copy_of_an_unrecorded_arrival():
    async def play(story, nodes):
        runs, arrives = story.fork(PID), story.fork(PID)
        await move(story, runs, 2)

        def delay_end(_):
            nodes[2].processes[arrives].tracer = story  # its parent hears of no end
            nodes[2].kill_ssid()

        nodes[2].faults["arrival-restoring"] = delay_end
        moving = story.move(arrives, nodes[2])
        await asyncio.sleep(10)
        story.signal_ghost(runs)
        await asyncio.sleep(1)
        assert nodes[2].processes[runs].received
        story.kill_ghost(runs)
        await asyncio.sleep(1)
        assert not story.where(runs)
        assert not moving.done()
        nodes[2].processes[arrives].detach()
        await check_outcome(story, arrives, STAYS, 1, 2)

    run(play)


def test_a_false_report_of_a_childs_death_fails_a_story():
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, PID, 2)
        nodes[1].kill_ssid()
        nodes[2].processes[child].end()
        await story.settle()

    with pytest.raises(AssertionError, match="has not heard of exactly the end"):
        run(play)


def test_a_parent_that_comes_home_before_the_news_of_its_childs_end_collects_the_child_once():
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, child, 2)
        await move(story, PID, 2)
        ghost = nodes[1].processes[child]
        ghost.tracer = story  # the ghost obeys late
        asyncio.get_running_loop().call_later(1, ghost.detach)
        story.exit(child)
        await move(story, PID, 1)
        assert story.world.exits[child] == [EXITED]

    run(play)


@pytest.mark.parametrize("late", ["the child's ghost", "the parent's ghost"])
def test_a_ghost_that_stands_still_lets_no_parent_collect_its_child_twice(late):
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, child, 2)
        await move(story, PID, 2)
        ghost = nodes[1].processes[child]
        ghost.tracer = story
        story.exit(child)
        await asyncio.sleep(1)
        if late == "the child's ghost":
            assert "has not been reaped on node1" in await story.move(PID, nodes[1])
        else:
            story.stop()
            await asyncio.sleep(1)
        ghost.detach()
        await move(story, PID, 1)
        story.resume()
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


@pytest.mark.parametrize("moves_on", [False, True], ids=["stays", "moves on"])
@pytest.mark.parametrize(("home", "reboots"), [(1, True), (2, True), (2, False)])
def test_a_groups_signal_reaches_a_member_that_has_lost_its_ghost(home, reboots, moves_on):
    """No ghost in the group leads to the member's node."""

    async def play(world):
        story = Story(world)
        await story.begin()
        await move(story, PID, home)
        child = story.fork(PID)
        await move(story, child, 3)
        story.exit(PID)
        await story.settle()
        world.nodes[home].crash(reboots=reboots)
        await story.settle()
        if moves_on:
            await move(story, child, 3 - home)
        story.signal_group()
        await story.settle()
        [process] = world.list_running(child)
        assert len(process.received) == 1

    for seed in SEEDS:
        simulate(play, seed)


async def lose_tie(story, loss):
    """Return a child on node 3 whose parent, on node 1, has lost its remnant on node 2."""
    await move(story, PID, 2)
    child = story.fork(PID)
    await move(story, child, 3)
    await move(story, PID, 1)
    home = story.world.nodes[2]
    if loss == "remnant":
        home.processes[PID].end()
    else:
        home.crash(reboots=loss == "reboot")
    await story.settle()
    return child


@pytest.mark.parametrize("then", ["nothing", "restart 1", "restart 3", "visit"])
@pytest.mark.parametrize("loss", ["remnant", "home", "reboot"])
def test_a_parent_hears_the_true_end_of_a_child_that_has_lost_its_tie(loss, then):
    async def play(story, nodes):
        child = await lose_tie(story, loss)
        if then == "visit":
            await move(story, child, 1)
            await (move(story, PID, 3) if loss == "home" else move(story, child, 3))
        elif then != "nothing":
            nodes[int(then[-1])].kill_ssid()
        await story.settle()
        for node in nodes[1], nodes[3]:
            story.signal_by_ssid(child, node, 0)
        await story.settle()
        assert len(story.accepted[child]) == 2
        story.exit(child)
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


@pytest.mark.parametrize("loss", ["nothing", "home", "reboot"])
def test_a_parent_keeps_a_child_whose_body_has_another_pid(loss):
    """The child runs `onnode` for its parent's node, where its placeholder has the PID."""

    async def play(story, nodes):
        await move(story, PID, 2)
        child = story.fork(PID)
        await move(story, PID, 1)
        story.world.starts = 0
        GhostProgram(nodes[2].processes[child], 1, "true")
        await asyncio.sleep(5)
        [body] = (nodes[1].processes[one.pid] for one in nodes[1].ssid.table.bodies.all)
        assert body.pid != child
        if loss != "nothing":
            nodes[2].crash(reboots=loss == "reboot")
        nodes[1].kill_ssid()
        await asyncio.sleep(20)
        assert not story.world.exits[child]
        for node in nodes[1], nodes[3]:
            story.signal_by_ssid(child, node, 0)
        await asyncio.sleep(2)
        assert len(body.received) == 2
        story.statuses[child].add(EXITED)
        body.end(EXITED)
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


def test_an_orphan_whose_status_is_lost_claims_no_success():
    async def play(story, nodes):
        await move(story, PID, 2)
        body = nodes[2].processes[PID]
        body.parent.end()
        body.end(EXITED)
        story.statuses[PID].add(signal.SIGKILL)
        await story.settle()
        assert story.world.exits[PID] == [signal.SIGKILL]

    run(play)


def test_a_signal_reaches_the_end_of_a_chain_that_returns_home():
    async def play(story, nodes):
        await move(story, PID, 2)
        story.world.starts = 0
        GhostProgram(nodes[2].processes[PID], 1, "true")
        await asyncio.sleep(5)
        [body] = (nodes[1].processes[one.pid] for one in nodes[1].ssid.table.bodies.all)
        for node in nodes.values():
            story.signal_by_ssid(PID, node, 0)
        await asyncio.sleep(2)
        assert len(body.received) == 3
        story.statuses[PID].add(EXITED)
        body.end(EXITED)

    run(play)


@pytest.mark.parametrize("loss", ["remnant", "home"])
def test_a_parent_hears_the_stops_of_a_child_that_has_lost_its_tie(loss):
    async def play(story, nodes):
        child = await lose_tie(story, loss)
        nodes[3].processes[child].stop()
        await story.settle()
        assert nodes[1].processes[child].change == STOPPED
        nodes[1].kill_ssid()
        nodes[3].processes[child].resume()
        await story.settle()
        assert not nodes[1].processes[child].is_stopped

    run(play)


@pytest.mark.parametrize(("loss", "target"), [("remnant", 2), ("home", 3), ("reboot", 2)])
def test_a_parent_takes_along_an_end_that_no_other_node_knows(loss, target):
    async def play(story, _):
        child = await lose_tie(story, loss)
        story.stop()
        story.exit(child)
        await asyncio.sleep(2 * KEPT_S)
        await move(story, PID, target)
        story.resume()
        await story.settle()
        assert story.world.exits[child] == [EXITED]

    run(play)


@pytest.mark.parametrize("loss", ["remnant", "reboot"])
def test_a_parent_does_not_move_to_where_it_would_lose_its_child(loss):
    async def play(story, nodes):
        await lose_tie(story, loss)
        assert "is an orphan on" in await story.move(PID, nodes[2])

    run(play)


@pytest.mark.parametrize("point", ["departure-dumped", "departure-ready", "departure-done"])
def test_a_home_that_reboots_during_a_move_finds_its_process(point):
    async def play(story, nodes):
        def reboot(_):
            nodes[2].crash(reboots=True)
            nodes[1].ssid.stall(5)

        await move(story, PID, 2)
        child = story.fork(PID)
        await move(story, child, 1)
        nodes[1].faults[point] = reboot
        story.move(child, nodes[3])
        await story.settle()
        assert nodes[2].ssid.table.locator.find(child) == story.where(child) != 0

    run(play)


def test_a_process_is_found_while_its_node_is_slow_to_answer_its_new_home():
    async def play(story, nodes):
        await move(story, PID, 2)
        child = story.fork(PID)
        await move(story, child, 3)
        nodes[2].crash(reboots=True)
        await asyncio.sleep(1)
        nodes[3].ssid.stall(4 * STARTS_S)
        await nodes[2].changes.wait_for(lambda: nodes[2].ssid)
        await asyncio.sleep(1)
        ssid = nodes[2].ssid
        assert await ssid.spawn(ssid.table.remote_calls.find(child)) == 3

    run(play)


def test_a_parent_reaches_a_child_that_has_visited_it_and_moved_on():
    async def play(story, nodes):
        child = story.fork(PID)
        await move(story, PID, 2)
        for target in 2, 3, 1:
            await move(story, child, target)
        assert await nodes[2].ssid.table.remote_calls.find(child) == 1
        story.signal_by_ssid(child, nodes[2], 0)
        await asyncio.sleep(2)
        assert len(nodes[1].processes[child].received) == 1

    run(play)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Orderings with a known result, each under several timings."""

import asyncio
import functools
import inspect
import math

import pytest

from simulation.host.wires import Line
from simulation.host.world import simulate
from ssi.common import wire
from ssi.common.hostmessages import Fence, FenceRecorded, Log
from ssi.common.nodes import FEW
from ssi.common.totem import TOKEN_EACH_MS, TOKEN_MS
from ssi.host.cluster.requests import Add, GetStatus, Pause, Remove, Start, Stop
from ssi.host.cluster.supervisor.background import keep_running
from ssi.host.cluster.supervisor.decisions.fencing import GRACE_TOKENS, RECORD_S
from ssi.host.cluster.supervisor.decisions.member import Stage
from ssi.host.cluster.supervisor.decisions.starting import BOOT_EACH_S, BOOT_S
from ssi.host.cluster.supervisor.decisions.state import FenceStep, StartStep
from ssi.host.cluster.supervisor.pausing import DEBUGGER
from ssi.host.nodes.activity import Doing

SEEDS = range(3)
FAR = {3: "a", 4: "a", 5: "b"}


def simulated(story):
    """Make a test of a story, whose first parameter is the world."""

    def test(**parameters):
        for seed in SEEDS:
            simulate(functools.partial(story, **parameters), seed)

    test.__signature__ = inspect.signature(functools.partial(story, None))
    return test


async def start(world, count, hosts=None):
    await world.do(Start(list(range(1, count + 1)), hosts))
    await world.wait_whole(*range(1, count + 1))


async def list_losses(world):
    return {loss.node: loss.why for loss in (await world.do(GetStatus())).lost}


async def wait_stage(world, node, stage):
    members = world.supervisor.state.members
    await world.wait(lambda: node in members and members[node].stage >= stage, f"no {stage.name}")


def stall(node, doing=Doing.HELD):
    node.is_harmed = True
    node.doing = doing
    node.stalls_until_s = math.inf


def crash(node):
    node.is_harmed = True
    node.end()


def go_down(world, how):
    for node in world.list_living():
        node.going = how


# -- starts and crashes ----------------------------------------------------------------------------


@simulated
async def test_any_nodes_in_any_order(world):
    await start(world, 1)
    await world.do(Add([5, 3]))
    await world.wait_whole(1, 3, 5)
    await world.do(Add([2]))
    await world.do(Remove([1]))
    await world.wait_whole(2, 3, 5)
    assert (await world.do(Add([1, 3, 4, 5]))).nodes == [1, 4]
    await world.wait_whole(1, 2, 3, 4, 5)
    assert (await world.do(Add([1, 2, 3, 4, 5]))).nodes == []


@simulated
async def test_twenty_crashes_and_rejoins_in_a_row(world):
    await start(world, 3)
    for victim in world.random.choices([1, 2, 3], k=20):
        await world.do(Remove([victim]))
        await world.do(Add([victim]))
    await world.wait_whole(1, 2, 3)
    assert not await list_losses(world)


@simulated
async def test_the_last_one_goes_on(world):
    await start(world, 4)
    for victim, left in ((1, (2, 3, 4)), (4, (2, 3)), (2, (3,))):
        await world.do(Remove([victim]))
        await world.wait_whole(*left, within_s=5)
    await world.do(Add([1, 2, 4]))
    await world.wait_whole(1, 2, 3, 4)


@simulated
async def test_the_answer_to_a_slow_agent_holds_back_the_boot_after_next(world):
    await start(world, 2)
    line, second = world.latest[1].virtual.fence, world.latest[2]
    answers = []
    line.post = lambda answer: answers.append((answer.id, second.may_write))
    world.latest[1].locks.stalls_until_s = math.inf
    line.feed(Fence(2, "slow", age_s=3600))
    await asyncio.sleep(20)
    assert not answers
    await world.do(Remove([2]))
    assert answers == [("slow", False)]
    world.ask(Add([2]))
    await asyncio.sleep(RECORD_S / 2)
    assert not world.latest[2].locks
    line.feed(FenceRecorded(2))
    await world.wait(lambda: world.latest[2].locks, "node2 is not admitted", 5)


@pytest.mark.parametrize("stage", [Stage.BOOTING, Stage.RING], ids=lambda stage: stage.name)
@pytest.mark.parametrize("last", [5, FEW + 4])
@simulated
async def test_an_add_that_ends_leaves_the_others_alone(world, stage, last):
    await start(world, 3)
    await world.split([1, 2, 3])
    line = Line(None)
    adding = world.ask(Add(list(range(4, last + 1))), line)
    await wait_stage(world, 4, stage)
    line.hang_up()
    assert (await adding).cancelled
    assert world.is_whole(1, 2, 3)
    await world.wait(lambda: not world.switch.apart, "nodes stay apart", 5)


@simulated
async def test_two_adds_of_one_node_leave_the_node_up(world):
    await start(world, 1)
    await asyncio.gather(*(world.ask(Add([2])) for _ in range(4)))
    await world.wait_whole(1, 2)


@simulated
async def test_an_add_during_a_large_start_costs_no_node(world):
    nodes = list(range(1, 21))
    starting = world.ask(Start(nodes))
    await wait_stage(world, 1, Stage.BOOTING)
    await world.do(Add([5]))
    assert (await starting).failed == []
    await world.wait_whole(*nodes)


@pytest.mark.parametrize("booting", [1, 5])
@simulated
async def test_an_add_waits_for_the_joiners_of_another_start(world, booting):
    world.hosts.broken.add(20)
    world.ask(Start(list(range(1, 21))))
    await wait_stage(world, booting, Stage.BOOTING)
    line = Line(None)
    cancelled, failing = world.ask(Add([5]), line), world.ask(Add([20]))
    asyncio.get_running_loop().call_later(2, line.hang_up)
    assert (await world.do(Add([5]))).failed == []
    assert world.supervisor.state.members[5].is_ready
    assert (await cancelled).cancelled
    assert (await failing).failed == [20]


@simulated
async def test_a_cluster_grows_without_a_joiner_that_fails(world):
    await start(world, 2)
    world.hosts.broken.add(7)
    answer = await world.do(Add(list(range(3, 21))))
    assert answer.failed == [7]
    await world.wait_whole(1, 2, *answer.nodes)
    assert await list_losses(world) == {7: "the node did not come up: node7 has no room"}
    assert {node.token_ms for node in world.list_living()} == {20 * TOKEN_EACH_MS}
    assert (await world.do(Stop())).killed == []
    assert not any(node.has_left for node in world.latest.values())


@simulated
async def test_a_ramdisk_of_another_version_is_refused(world):
    await start(world, 1)
    adding = world.ask(Add([2]))
    await wait_stage(world, 2, Stage.BOOTING)
    node = world.latest[2]
    node.is_harmed = True
    node.virtual.line.feed({"is": "hello", "node": 2, "restarted": False, "boot": node.boot})
    await world.wait(adding.done, "the start does not end")
    assert "the ramdisk is from another version" in str(adding.result())
    await world.wait_whole(1)


# -- splits and silence ----------------------------------------------------------------------------


@pytest.mark.parametrize("consensus_s", [40, 1], ids=["by silence", "by fence"])
@pytest.mark.parametrize(
    ("sides", "hosts"),
    [
        ([[1], [2]], {}),
        ([[2, 3], [1]], {}),
        ([[1], [2], [3]], {}),
        ([[2, 3], [1], [4, 5]], {}),
        ([[1, 2], [3, 4, 5]], FAR),
    ],
    ids=["two", "larger", "three", "tie", "disk"],
)
@simulated
async def test_of_a_split_the_first_side_lives(world, sides, hosts, consensus_s):
    await start(world, sum(map(len, sides)), hosts)
    world.consensus_s = consensus_s
    await world.split(*sides)
    await world.wait_whole(*sides[0], within_s=20)
    assert (await list_losses(world)).keys() == set().union(*sides[1:])


@simulated
async def test_a_founder_that_dies_has_a_successor(world):
    await start(world, 1)
    await world.split([1], [2, 3])
    adding = world.ask(Add([2, 3]))
    await asyncio.sleep(30)
    rows = (await world.do(GetStatus())).nodes
    assert [(row.state, row.ring) for row in rows[1:]] == [("ring", [2, 3])] * 2
    await world.do(Remove([1]))
    assert (await adding).nodes == [2, 3]


@pytest.mark.parametrize(
    ("doing", "why"),
    [(Doing.HELD, "the host did not run the node for 3"), (Doing.IDLE, "the node hung")],
)
@simulated
async def test_a_hanging_majority_does_not_outvote_the_one_that_works(world, doing, why):
    await start(world, 3)
    stall(world.latest[1], doing)
    stall(world.latest[2], doing)
    await world.wait_whole(3)
    losses = await list_losses(world)
    assert why in losses[1]
    assert why in losses[2]


@simulated
async def test_a_lost_host_costs_only_its_nodes(world):
    await start(world, 5, FAR)
    await world.hosts.lose("a")
    await world.wait_whole(1, 2, 5)
    assert await list_losses(world) == dict.fromkeys([3, 4], "its host a was lost")


@simulated
async def test_a_server_that_does_not_withdraw_an_export_is_killed(world):
    await start(world, 3, FAR)
    server = world.latest[3].server
    server.is_harmed = True
    server.ssid_stalls_until_s = math.inf
    await world.do(Remove([3]))
    assert await list_losses(world) == {
        server.number: "the node did not stop serving the root file system to node3"
    }


# -- reboots and stops -----------------------------------------------------------------------------


@pytest.mark.parametrize("count", [2, FEW + 2])
@simulated
async def test_a_node_that_fails_at_a_reboot_takes_no_other_node_along(world, count):
    await start(world, count)
    before = world.latest[2]
    go_down(world, "reboot")
    await world.wait(lambda: world.latest[2] is not before, "node2 does not boot")
    crash(world.latest[2])
    await world.wait_whole(1, *range(3, count + 1))
    assert "did not come up again: node2 died while booting" in (await list_losses(world))[2]


@simulated
async def test_a_reboot_comes_although_the_last_node_crashes(world):
    await start(world, 3)
    world.latest[3].ssid_stalls_until_s = math.inf
    go_down(world, "reboot")
    await asyncio.sleep(30)
    assert set(world.supervisor.nodes) == {3}
    crash(world.latest[3])
    await world.wait_whole(1, 2)


@simulated
async def test_a_reboot_comes_although_a_joiner_knows_nothing_of_it(world):
    await start(world, 2)
    await world.split([1, 2])
    world.ask(Add([3]))
    await wait_stage(world, 3, Stage.RING)
    world.latest[1].going = "reboot"
    await wait_stage(world, 3, Stage.READY)
    await world.split()
    await world.wait_whole(1, 2, 3)


@simulated
async def test_a_reboot_waits_for_a_joiner_that_could_pass_it_on(world):
    await start(world, 2)
    world.ask(Add([3]))
    await wait_stage(world, 3, Stage.RING)
    joiner = world.latest[3]
    joiner.ssid_stalls_until_s = world.now_s + 40
    await world.wait(lambda: len(joiner.ring) == 3, "node3 does not join the ring")
    go_down(world, "reboot")
    await world.wait(lambda: len(world.boots) > 3, "no node boots")
    assert not joiner.is_alive
    await world.wait_whole(1, 2, 3)


@simulated
async def test_a_clean_node_that_has_left_is_not_late(world):
    await start(world, FEW + 2)
    world.latest[2].ssid_stalls_until_s = math.inf
    stopping = world.ask(Stop(60))
    await wait_stage(world, 3, Stage.LEFT)
    stall(world.latest[3])
    assert world.latest[3].is_alive
    assert (await stopping).killed == [2]


@simulated
async def test_a_stop_kills_the_nodes_that_are_late(world):
    await start(world, 3)
    world.latest[2].ssid_stalls_until_s = math.inf
    assert (await world.do(Stop())).killed == [2]
    assert not await list_losses(world)


@simulated
async def test_a_pause_cannot_use_up_the_time_of_a_stop(world):
    await start(world, 2)
    stopping = world.ask(Stop())
    assert "shutting down" in str(await world.ask(Pause(paused=True)))
    assert (await stopping).killed == []


# -- deadlines leave a pause out -------------------------------------------------------------------


async def measure_with_pause(world, lasts):
    """Pause the cluster once `lasts()` holds; return how long that holds, without the pause."""
    changes, loop, pause_s = world.supervisor.changes, asyncio.get_running_loop(), 200
    assert await changes.wait_within(600, lasts)
    began_s = loop.time()
    await asyncio.gather(world.supervisor.pausing.hold(DEBUGGER), asyncio.sleep(pause_s))
    await world.supervisor.pausing.release(DEBUGGER)
    assert await changes.wait_within(600, lambda: not lasts())
    return round(loop.time() - began_s - pause_s)


@pytest.mark.parametrize(
    ("step", "time_s"),
    [(FenceStep.VERDICT, GRACE_TOKENS * TOKEN_MS / 1000), (FenceStep.RECORD, RECORD_S)],
)
@simulated
async def test_a_fence_has_its_whole_time(world, step, time_s):
    await start(world, 2)
    state = world.supervisor.state
    for node in world.list_living():
        stall(node)
    world.latest[1].virtual.fence.feed(Fence(2, "id"))
    assert await measure_with_pause(world, lambda: step in [f.step for f in state.fences]) == time_s


@simulated
async def test_the_voters_have_their_whole_time_to_notice_a_death(world):
    await start(world, 2)
    stall(world.latest[1])
    await world.do(Remove([2]))
    adding = world.ask(Add([2]))
    time_s = await measure_with_pause(world, lambda: world.supervisor.state.starts)
    assert time_s == BOOT_S + 2 * BOOT_EACH_S
    assert "node 1 did not notice within 72 s" in str(await adding)


@pytest.mark.parametrize(
    ("count", "step"),
    [
        (1, StartStep.TOGETHER),
        (FEW, StartStep.JOURNALS),
        (FEW, StartStep.MOUNTS),
        (FEW, StartStep.SERVICES),
    ],
)
@simulated
async def test_a_start_has_the_whole_time_of_each_step(world, count, step):
    await start(world, count)
    state = world.supervisor.state
    for node in world.list_living():
        stall(node)
    adding = world.ask(Add([count + 1]))
    time_s = await measure_with_pause(
        world, lambda: any(one.step is step and not one.failures for one in state.starts)
    )
    assert time_s == BOOT_S + (count + 1) * BOOT_EACH_S
    answer = await adding
    why = str(answer) if count < FEW else (await list_losses(world))[count + 1]
    assert f"was not up after {time_s} s; it is still in phase 'ring'" in why


@simulated
async def test_a_long_token_timeout_also_gives_a_boot_more_time(world):
    await start(world, 1)
    state = world.supervisor.state
    state.token_ms = 60_000
    adding = world.ask(Add([2]))
    await wait_stage(world, 2, Stage.BOOTING)
    stall(world.latest[2])
    assert "node2 was not up after 244 s" in str(await adding)


@simulated
async def test_a_joiner_has_its_whole_time_to_form_a_ring(world):
    await start(world, FEW)
    adding = world.ask(Add([FEW + 1]))
    await wait_stage(world, FEW + 1, Stage.BOOTING)
    stall(world.latest[FEW + 1])
    (starting,) = world.supervisor.state.starts
    time_s = await measure_with_pause(world, lambda: not starting.failures)
    assert time_s == BOOT_S + (FEW + 1) * BOOT_EACH_S
    assert (await adding).failed == [FEW + 1]


# -- answers ---------------------------------------------------------------------------------------


@simulated
async def test_the_client_reads_each_answer_as_it_was_sent(world):
    async def check(request):
        sent = wire.decode(wire.encode(await world.do(request)))
        read = wire.decode(wire.encode(request.load_answer(sent)))
        assert read == sent

    await check(Start([1, 2, 3], FAR))
    crash(world.latest[2])
    await world.wait_whole(1, 3)
    await check(GetStatus())
    await check(Remove([3]))
    await check(Stop())


# -- errors in the supervisor ----------------------------------------------------------------------


@simulated
async def test_the_cluster_outlives_a_handler_that_decides_nothing(world, caplog):
    await start(world, 2)
    world.supervisor.lines.chores.on(Log, lambda *_: 1 / 0)
    world.latest[1].ssid.send(Log(0, 0, "ssid", "a line"))
    await world.do(Add([3]))
    await world.wait_whole(1, 2, 3)
    assert "ZeroDivisionError" in caplog.text


@simulated
async def test_a_chore_that_fails_starts_again_beside_the_cluster(world, caplog):
    await start(world, 2)
    starts_s = []

    async def fail_three_times():
        starts_s.append(world.hosts.read_clock())
        if len(starts_s) <= 3:
            raise KeyError("a CPU has gone")

    await world.group.create_task(keep_running("the chore", fail_three_times))
    assert [round(at_s - starts_s[0]) for at_s in starts_s] == [0, 1, 3, 7]
    assert "a CPU has gone" in caplog.text
    assert world.is_whole(1, 2)


def test_an_error_in_a_step_ends_the_cluster_although_the_caller_goes_on():
    async def story(world):
        await start(world, 2)
        with pytest.raises(ZeroDivisionError):
            world.supervisor.apply(lambda _: 1 / 0)
        await asyncio.sleep(1)

    with pytest.raises(ZeroDivisionError):
        simulate(story, 0)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Timers, socket activation, OnFailure= and sd_notify, under restarts of ssid and crashes."""

from __future__ import annotations

import signal

import pytest

from simulation.services.world import World, list_seeds, simulate, simulated
from ssi.node.cluster.state.runs import Verb


def start_timer(world, *lines):
    world.write_unit("tick", "Type=oneshot", "ExecStart=job tick")
    world.write_unit("tick.timer", *lines)
    world.order(Verb.START, "tick.timer")


@pytest.mark.parametrize("fault", [World.restart_ssid, World.crash])
@pytest.mark.parametrize("seed", list_seeds(10))
def test_an_elapse_starts_its_service_once_whenever_the_timer_is_interrupted(fault, seed):
    async def play(world):
        world.write_inittab("tk:3:service@3:tick")
        start_timer(world, "OnActiveSec=200")
        await world.settle()
        await world.changes.wait_for(lambda: world.times["tick.timer"].owed)
        for _ in range(seed % 5):
            await world.pause()
        await fault(world, 1)
        await world.settle(500)
        assert world.list_starts("tick") == [3]
        assert world.stamps["tick.timer"] == world.times["tick.timer"].elapsed

    simulate(play, seed)


@simulated
async def test_a_job_that_has_ended_on_the_timers_crashed_node_is_not_repeated(world):
    start_timer(world, "OnActiveSec=200")
    await world.settle()
    await world.changes.wait_for(lambda: "tick.service" in world.state.units.orders)
    owing = world.times["tick.timer"]
    await world.settle()
    await world.kill_ssid(1)
    # The root was slower than the job: the timer's later writes have not reached it.
    world.times["tick.timer"] = owing
    await world.crash(1)
    await world.settle(500)
    assert owing.owed
    assert world.list_starts("tick") == [1]


@simulated
async def test_a_timer_keeps_its_times_through_a_second_start_and_a_failover(world):
    start_timer(world, "OnActiveSec=250", "OnUnitActiveSec=200")
    await world.settle()
    world.order(Verb.START, "tick.timer")
    await world.settle()
    await world.crash(1)
    for starts in [2], [2], [2, 2]:
        await world.settle()
        assert world.list_starts("tick") == starts


@pytest.mark.parametrize(("persistent", "starts"), [("yes", [1]), ("no", [])])
def test_only_a_persistent_timer_makes_up_for_a_missed_time(persistent, starts):
    async def play(world):
        start_timer(world, "OnCalendar=hourly", f"Persistent={persistent}")
        await world.settle()
        world.order(Verb.STOP, "tick.timer")
        await world.settle(2 * 3600)
        world.order(Verb.START, "tick.timer")
        await world.settle()
        assert world.list_starts("tick") == starts

    simulate(play, 0)


def test_only_a_refusal_drops_the_start_after_a_failure(caplog):
    async def play(world):
        world.write_unit(
            "bad", "ExecStart=fail bad", "[Unit]", "OnFailure=gone.service mend.service"
        )
        world.write_unit("mend", "ExecStart=job mend")
        world.unreadable.add("mend.service")
        world.order(Verb.START, "bad")
        await world.settle()
        assert world.list_starts("mend") == [1]
        assert caplog.text.count("Unit gone.service not found") == 1
        assert "too many open files; trying again" in caplog.text

    simulate(play, 0)


async def listen(world):
    world.write_unit("echo", "ExecStart=serve echo")
    world.write_unit("echo.socket", "ListenStream=7")
    world.order(Verb.START, "echo.socket", beside="echo.service")
    await world.settle()


@simulated
async def test_a_client_that_comes_while_ssid_is_away_starts_the_service(world):
    await listen(world)
    await world.kill_ssid(1)
    assert not world.processes.starts
    world.clients["echo.socket"].send(b"hello")
    await world.restart_ssid(1)
    await world.settle()
    assert (world.list_starts("echo"), world.find_one("echo").sockets) == ([1], ("echo.socket",))
    world.processes.end(world.find_one("echo"), -signal.SIGKILL)
    await world.settle()
    assert world.list_starts("echo") == [1, 1], "the client still waits"


@simulated
async def test_the_next_node_listens_and_waits_for_a_client(world):
    await listen(world)
    await world.crash(1)
    await world.settle()
    assert not world.processes.starts
    world.clients["echo.socket"].send(b"hello")
    await world.settle()
    assert world.list_starts("echo") == [2]


@simulated
async def test_a_later_unit_waits_for_a_notice_that_outlives_ssid(world):
    world.write_unit("base", "Type=notify", "ExecStart=serve base", "TimeoutStartSec=1000")
    world.write_unit("top", "ExecStart=serve top")
    world.order(Verb.START, "base")
    world.order(Verb.START, "top", after=("base.service",))
    await world.settle()
    main = world.find_one("base")
    world.notify(world.processes.create(1, "serve", "worker", main.mark), READY="1")
    await world.settle()
    assert world.list_starts("top") == [], "only the main process speaks for the unit"
    await world.kill_ssid(1)
    world.notify(main, READY="1")
    await world.restart_ssid(1)
    await world.settle()
    assert world.processes.starts == [("base", 1), ("top", 1)]


@simulated
async def test_the_watchdog_ends_a_silent_service_and_none_whose_ssid_was_away(world):
    world.write_unit("dog", "ExecStart=serve dog", "WatchdogSec=150", "WatchdogSignal=TERM")
    world.order(Verb.START, "dog")
    await world.settle()
    await world.kill_ssid(1)
    world.notify(world.find_one("dog"), WATCHDOG="1")
    await world.settle()
    await world.restart_ssid(1)
    for nodes in [1], []:
        await world.settle()
        assert world.list_nodes("dog") == nodes


@simulated
async def test_a_notice_in_time_counts_although_ssid_returns_after_the_deadline(world):
    world.write_unit("one", "Type=notify", "ExecStart=serve one", "TimeoutStartSec=150")
    world.order(Verb.START, "one")
    await world.settle()
    await world.kill_ssid(1)
    world.notify(world.find_one("one"), READY="1")
    await world.settle()
    await world.restart_ssid(1)
    await world.settle()
    assert world.list_nodes("one") == [1]


@simulated
async def test_a_start_times_out_while_a_notice_waits_for_another_node(world):
    world.write_unit("one", "Type=notify", "ExecStart=serve one", "TimeoutStartSec=150")
    world.order(Verb.START, "one")
    world.forward_s = 1000
    for nodes in [1], []:
        await world.settle()
        assert world.list_nodes("one") == nodes

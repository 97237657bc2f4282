# SPDX-License-Identifier: GPL-2.0-or-later
"""A process runs once, gets its signals, and ends once for its parent, whatever dies meanwhile.

SIMULATION_RUNS and SIMULATION_SEED choose other runs than CI's.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
import random
import signal
import tempfile
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

from simulation.kernel import HOME, MEMBER, PID, Process
from simulation.world import NODES, ROOT, Killed, Loop, World, install
from ssi.node.process import inquiries
from ssi.node.process.bodies import Bodies
from ssi.node.process.foreign import Foreign
from ssi.node.process.groups import Groups
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle.effects import Do
from ssi.node.process.signals import Sending

RUNS = int(os.environ.get("SIMULATION_RUNS", "800"))
SEED = int(os.environ.get("SIMULATION_SEED", "1"))
MOST_SEARCHED = 5000
SETTLE_S = 45
EXITED, NOT_STARTED = 7 << 8, 126 << 8

ACTIONS = (
    "move",
    "kill_ssid",
    "signal_ghost",
    "signal_by_ssid",
    "crash",
    "stop",
    "resume",
    "fork",
    "exit",
    "kill_copy",
    "kill_ghost",
    "kill_by_ssid",
    "signal_group",
    "kill_stand_in",
)
DELAYS_S = (0, 0.002, 0.01, 0.03, 0.1, 0.5)


def make_steps(choices):
    """A story has only some kinds of actions, so that these meet often."""
    actions = ["move", "kill_ssid", *(choices.choice(ACTIONS) for _ in range(4))]
    return [
        (*map(choices.choice, (DELAYS_S, actions, NODES)), choices.randint(0, 12))
        for _ in range(choices.randint(6, 16))
    ]


class Story:
    """What people and faults do to the process, and what must hold afterwards."""

    def __init__(self, world):
        self.world, self.home = world, world.nodes[HOME]
        self.accepted, self.for_member = set(), set()
        self.statuses = set()
        """The statuses that the parent may hear."""
        self.must_end = False

    def _with_running(self, action):
        for process in self.world.list_running():
            action(process)

    def move(self, node, _):
        for process in self.world.list_running():
            if (ssid := process.node.ssid) and ssid.moves:
                ssid.spawn(ssid.moves.move(node.number))

    def kill_ssid(self, node, effects):
        if effects:
            node.fuse = effects - 1, False
        else:
            node.kill_ssid()

    def crash(self, node, effects):
        node.fuse = effects, True

    def stop(self, *_):
        self._with_running(Process.stop)

    def resume(self, *_):
        self._with_running(Process.resume)

    def fork(self, *_):
        if not self.world.list_running(MEMBER):
            self._with_running(lambda process: Process(process.node, MEMBER))

    def exit(self, *_):
        self._end([one for one in self.world.list_running() if not one.is_stopped], EXITED)

    def kill_copy(self, *_):
        self._end(self.world.list_running(), signal.SIGKILL)

    def kill_ghost(self, *_):
        self._end(filter(None, [self.home.processes.get(PID)]), signal.SIGKILL)

    def kill_stand_in(self, node, number):
        """Kill a stand-in, but not the parent of the process: no other process hears its stops."""
        parents = [process.parent for process in node.processes.values()]
        others = [one for one in node.launchers.values() if one.parent and one not in parents]
        if others:
            others[number % len(others)].end()

    def _end(self, processes, status):
        for process in processes:
            self.statuses.add(status)
            self.must_end = True
            process.end(status)

    def signal_ghost(self, *_):
        if process := self.home.processes.get(PID):
            self.accepted.add(mark := next(self.world.numbers))
            process.signal(mark)

    def signal_by_ssid(self, node, _):
        self._send(node, inquiries.Signal, signal.SIGRTMIN, self.accepted.add)

    def kill_by_ssid(self, node, _):
        self.statuses.add(signal.SIGKILL)
        self._send(
            node, inquiries.Signal, signal.SIGKILL, lambda _: setattr(self, "must_end", True)
        )

    def signal_group(self, node=None, _=0):
        has_left_member = self.world.list_running(MEMBER) and self.world.exits
        accepted = self.for_member if has_left_member else self.accepted
        self._send(node or self.home, inquiries.SignalGroup, signal.SIGRTMIN, accepted.add)

    def _send(self, node, kind, number, on_accepted):
        """Send a signal that the model knows by its sender's PID."""
        mark = next(self.world.numbers)
        sending = Sending(PID, 0, number, b"", dataclasses.replace(ROOT, pid=mark))
        request = kind(PID, sending, 0, str(mark))

        async def send(ssid):
            is_group = kind is inquiries.SignalGroup
            ask = ssid.foreign.signal_group if is_group else ssid.foreign.ask_where
            if not (await ask(request)).error or (is_group and self.world.exits):
                on_accepted(mark)
            elif not self.world.crashes:
                assert self.world.exits or not self.world.list_running(), "the process is not found"

        if (ssid := node.ssid) and ssid.moves and self.world.starts:
            ssid.spawn(send(ssid))

    async def settle(self):
        await asyncio.sleep(SETTLE_S / 3)
        for node in self.world.nodes.values():
            node.fuse = None
        await asyncio.sleep(SETTLE_S)
        for task in self.world.tasks:
            if task.done() and not task.cancelled():
                with contextlib.suppress(Killed):
                    task.result()
        assert not self.world.failures

    def check(self):
        world, running = self.world, self.world.list_running()
        left = [one for node in world.nodes.values() if (one := node.processes.get(PID))]
        assert not any(one.is_held for one in left), "a copy is held for ever"
        if not self.home.is_up:
            return
        assert len(world.exits) == (not running), "the parent has not heard of exactly the end"
        assert not (running and self.must_end), "the process has survived its end"
        # A node's death ends its process, and so may a homecoming whose ssid dies.
        excused = {signal.SIGKILL} if world.crashes or world.home_restarts else set()
        assert set(world.exits) <= self.statuses | excused | (
            set() if world.starts else {NOT_STARTED}
        )
        for process in running:
            ghost = self.home.processes[PID]
            assert ghost.seems_stopped == process.is_stopped, "the parent has a wrong state"
            if not process.is_stopped:
                assert self.accepted <= process.received, "a signal is lost"
        for member in world.list_running(MEMBER):
            assert world.crashes or self.for_member <= member.received, "a member is missed"

    async def play(self, steps):
        process = Process(self.home)
        if self.world.random.random() < 0.5:
            process.become_ghost(2)  # onnode 2
        else:
            self.world.starts = 1
        for delay_s, action, node, number in steps:
            await asyncio.sleep(delay_s)
            getattr(self, action)(self.world.nodes[node], number)
        for last in (self.resume, self.exit, self.signal_group):
            await self.settle()
            self.check()
            last()
        await self.settle()
        self.check()
        for node in self.world.nodes.values():
            if node.is_up:
                records = [*node.ssid.ghosts, *node.ssid.bodies]
                files = [*node.directory.glob("ghosts/*"), *node.directory.glob("bodies/*")]
                records += [one for one in node.ssid.stand_ins if not one.is_for_visitors]
                assert not records + files, "a record is left"
                assert not node.has(PID - 1), "a stand-in is left"


def simulate(steps, network):
    """Play one story; `network` seeds all delays and losses."""

    async def play(directory):
        world = World(network, directory)

        def note(_, context):
            if not isinstance(context.get("exception"), Killed):
                world.failures.append(context)

        asyncio.get_running_loop().set_exception_handler(note)
        try:
            await Story(world).play(steps)
        finally:
            for node in world.nodes.values():
                node.is_up = False
                if node.ssid:
                    node.ssid.is_dead = True

    with tempfile.TemporaryDirectory() as directory, asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(play(Path(directory)))


@pytest.fixture(autouse=True)
def model(monkeypatch):
    install(monkeypatch)


@seed(SEED)
@settings(max_examples=RUNS, deadline=None, database=None, suppress_health_check=list(HealthCheck))
@given(st.randoms(use_true_random=False).map(make_steps), st.integers(0, 2**16))
def test_the_invariants_hold(steps, network):
    simulate(steps, network)


# -- faults that ssid once had, which the simulation must find -----------------------------------


def ask_only_once(monkeypatch):
    """The body's node is asked before it has started the body, or after the body has left."""

    def ask(self, request):
        return self._rpc.ask(self._locator.find(request.pid), request)

    monkeypatch.setattr(Foreign, "_ask_started", ask)


def answer_too_early(monkeypatch):
    """A new ssid answers before it knows its bodies."""
    find = Bodies._find_settled

    async def find_if_ready(self, *call):
        return await find(self, *call) if self.ready.is_set() else None

    monkeypatch.setattr(Bodies, "_find_settled", find_if_ready)


def wake_no_ghost(monkeypatch):
    """ssid waits for the connection of a stopped ghost whose body has ended."""
    on_seen = life.on_seen

    def see(*event):
        ghost = on_seen(*event)
        return dataclasses.replace(ghost, effects=tuple(set(ghost.effects) - {Do.WAKE}))

    monkeypatch.setattr(life, "on_seen", see)


def miss_a_stand_ins_end(monkeypatch):
    """Nobody listens for the end of a process that has replaced its stand-in."""
    on_job = Bodies._on_job
    monkeypatch.setattr(
        Bodies, "_on_job", lambda self, key, status: "standin" in key or on_job(self, key, status)
    )


def report_no_groups(monkeypatch):
    """A group's home knows other nodes only through ghosts."""
    monkeypatch.setattr(Groups, "report", lambda _: asyncio.sleep(0))


def signal_the_frozen_copy(monkeypatch):
    """A signal reaches a body after its images have been written."""
    monkeypatch.setattr("simulation.moves.on_freeze", lambda body, **_: body)


FAULTS = {
    ask_only_once: "the process is not found|a signal is lost|survived",
    answer_too_early: "a signal is lost",
    wake_no_ghost: "the parent has not heard",
    miss_a_stand_ins_end: "the parent has (not heard|a wrong state)|held for ever|record is left",
    report_no_groups: "a member is missed",
    signal_the_frozen_copy: "a signal is lost|survived",
}


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_a_former_fault_is_found(monkeypatch, fault):
    fault(monkeypatch)

    def search():
        for number in range(MOST_SEARCHED):
            simulate(make_steps(random.Random(number)), number)

    with pytest.raises(AssertionError, match=FAULTS[fault]):
        search()

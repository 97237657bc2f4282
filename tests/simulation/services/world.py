# SPDX-License-Identifier: GPL-2.0-or-later
"""Three nodes in simulated time: the order of operations, the faults, and users' commands."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import random
import selectors
import tempfile
from pathlib import Path

from simulation.services.processes import Processes
from simulation.services.ssid import Kept, Ssid
from ssi.common.changes import Changes
from ssi.node.cluster.state.init import SetEntries
from ssi.node.cluster.state.inittab import parse_inittab
from ssi.node.cluster.state.keepalive import Keepalive, RecordLoaded
from ssi.node.cluster.state.program import KeptProgram
from ssi.node.cluster.state.runs import Kind
from ssi.node.cluster.state.services import Give, Register
from ssi.node.cluster.state.slots import Slot
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.units import Links
from ssi.node.cluster.state.view import Coming, Cordon, NodeState, SetCordon, SetState
from ssi.node.services.units.catalog import complete_name
from ssi.node.services.units.notices import Notice
from support.operations import transmit
from support.units import make_unit

NODES = 1, 2, 3


class Clock(selectors.SelectSelector):
    """Jumps to the loop's next timer, unless a unit's socket has a client."""

    now_s = 1.0

    def select(self, timeout=None):
        if len(self.get_map()) > 1 and (ready := super().select(0)):
            return ready
        assert timeout is not None, "the tasks wait for ever"
        self.now_s += timeout + 1e-8
        return []

    def make_loop(self):
        loop = asyncio.SelectorEventLoop(self)
        loop.time = lambda: self.now_s
        return loop


class World:
    def __init__(self, seed, directory):
        self.random, self.directory = random.Random(seed), directory
        self.states, self.changes = [State()], Changes()
        self.failures, self.ssids, self.units = [], {}, {}
        self.unreadable = set()
        """The units whose files cannot be read the next time."""
        self.times, self.stamps = {}, {}
        """The timers' files in the root."""
        self.clients = {}
        """The other end of each socket unit's last socket."""
        self.exec_s = 0
        """How much longer than usual a launcher takes to answer a start."""
        self.can_search = True
        """Whether the nodes can look for a lineage's processes."""
        self.forward_s = 0
        """How long notices wait behind one that is for another node's ssid."""
        self.processes = Processes(self.delay, self.failures)
        self.closing = contextlib.ExitStack()
        self._boots, self._tasks = itertools.count(1), []

    @property
    def state(self):
        return self.states[-1]

    def apply(self, *operations):
        for operation in operations:
            self.states.append(self.state.apply(transmit(operation)))
        self.changes.notify()

    def delay(self):
        """Return the seconds that some step takes: mostly few."""
        return self.random.random() * self.random.choice([0.001, 0.01, 0.01, 0.1, 1])

    async def pause(self):
        await asyncio.sleep(self.delay())

    async def settle(self, seconds=100):
        await asyncio.sleep(seconds)
        assert not self.failures, self.failures[0]

    def spawn(self, work):
        def note(task):
            if not task.cancelled() and task.exception():
                self.failures.append(repr(task.exception()))

        self._tasks.append(task := asyncio.create_task(work))
        task.add_done_callback(note)
        return task

    async def reach(self, node):
        """Wait until a node answers, or is dead."""
        await self.pause()
        await self.changes.wait_for(lambda: node not in self.ssids or self.ssids[node].member.index)

    # -- nodes -------------------------------------------------------------------------------------

    def set_state(self, node, state):
        self.apply(SetState(node, self.state.view.boot_of(node), state, 1.0, "test"))

    def cordon(self, node):
        self.apply(SetCordon(node, Cordon(), 1.0))

    def drain(self, node):
        self.apply(SetCordon(node, Cordon(is_drained=True), 1.0))

    def uncordon(self, node):
        self.apply(SetCordon(node, None, 1.0))

    def boot(self, node):
        boot = f"boot{next(self._boots)}"
        self.apply(Coming(node, boot, 1.0))
        self.set_state(node, NodeState.UP)
        self.ssids[node] = Ssid(self, node, boot, Kept())

    async def kill_ssid(self, node):
        ssid = self.ssids[node]
        ssid.task.cancel()
        ssid.context.supervisor.launcher.is_closed = True
        ssid.member.index = 0
        await asyncio.wait([ssid.task])

    async def restart_ssid(self, node):
        await self.kill_ssid(node)
        await self.pause()
        ssid = self.ssids[node]
        self.ssids[node] = Ssid(self, node, ssid.member.boot, ssid.kept)

    async def crash(self, node):
        await self.kill_ssid(node)
        self.processes.crash(node)
        await self.pause()
        del self.ssids[node]
        self.set_state(node, NodeState.KCLEANUP)

    async def leave(self, node):
        """The node's services end, and then the node."""
        self.set_state(node, NodeState.SHUTDOWN)
        await self.changes.wait_for(
            lambda: not self.state.runs.are_held(self.state.view, Kind.UNIT, node)
        )
        self.set_state(node, NodeState.GOINGDOWN)
        await self.ssids[node].engine.close()
        await self.crash(node)

    # -- users -------------------------------------------------------------------------------------

    def write_inittab(self, *lines):
        inittab = parse_inittab("\n".join(lines))
        assert not inittab.faults
        self.apply(SetEntries(inittab.entries, "3"))

    def write_unit(self, name, *lines):
        self.units[complete_name(name)] = make_unit(*lines, name=complete_name(name))

    def order(self, verb, name, **links):
        unit = complete_name(name)
        self.apply(Give({unit: verb}, {unit: Links(**links)}, self.state.init.level))

    def notify(self, process, **values):
        """The process calls sd_notify(3)."""
        notice = Notice(process.pid, values, process.mark.lineage)
        self.ssids[process.mark.node].kept.notices.append(notice)
        self.changes.notify()

    def register(self, name, path="serve", **options):
        self.apply(Register([KeptProgram(name, path, (name,), **options)], [Slot(program=name)]))

    def find_instance(self, name):
        instances = self.state.services.list_instances(self.state.view)
        [instance] = (one for one in instances if one.program.name == name)
        return instance

    def find_slot(self, name):
        return self.find_instance(name).slot

    def find_one(self, name):
        found = self.processes.find(name)
        assert len(found) == 1, f"{name} does not run once: {found}"
        return found[0]

    def list_nodes(self, name):
        return sorted(one.node for one in self.processes.find(name))

    def list_starts(self, name):
        return [node for started, node in self.processes.starts if started == name]


def simulate(play, seed):
    """Run `play` with a world whose nodes are up, and have no services."""

    async def run(directory):
        world = World(seed, directory)
        for node in NODES:
            world.boot(node)
        world.write_inittab()
        world.apply(RecordLoaded(Keepalive()))
        with world.closing:
            await play(world)
        assert not world.failures, world.failures[0]

    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as directory,
        asyncio.Runner(loop_factory=Clock().make_loop) as runner,
    ):
        try:
            runner.run(run(Path(directory)))
        except AssertionError as error:
            error.add_note(f"SIMULATION_SEED={seed} SIMULATION_RUNS=1 repeats this run")
            raise


def list_seeds(runs):
    first = int(os.environ.get("SIMULATION_SEED", "0"))
    return range(first, first + int(os.environ.get("SIMULATION_RUNS", runs)))


def simulated(play):
    """Return a test that runs `play` with several timings."""

    def test():
        for seed in list_seeds(3):
            simulate(play, seed)

    return test

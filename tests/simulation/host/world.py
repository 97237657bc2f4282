# SPDX-License-Identifier: GPL-2.0-or-later
"""A supervisor with its nodes and clients, and the checks that hold in every story."""

import asyncio
import collections
import logging
import random
from pathlib import Path

from simulation.host.hardware import Hosts, Switch
from simulation.host.locks import TICK_S, run_ring
from simulation.host.node import Node
from simulation.host.wires import Line, Loop
from ssi.common import totem, wire
from ssi.common.errors import SsiError
from ssi.host.cluster import requests
from ssi.host.cluster.spec import LAST_ID, ClusterSpec
from ssi.host.cluster.supervisor.control import ControlServer
from ssi.host.cluster.supervisor.decisions import machine
from ssi.host.cluster.supervisor.modes import Mode
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.net.faults import Faults

logger = logging.getLogger(__name__)

SPEC = ClusterSpec(LAST_ID, Path(), Path(), "", 256, 0, totem.TOKEN_MS)
LONGEST_S = 1500
"""More than all deadlines of a request together."""


class NoPorts:
    ports = ()

    async def open(self, _):
        pass


class World:
    """A single system image. `seed` fixes all delays and choices."""

    spec = SPEC
    node_class = Node

    def __init__(self, seed, group):
        self.random = random.Random(seed)
        self.group = group
        self.boots = {}
        self.latest = {}
        """The last boot of each node."""
        self.journals = 4
        self.consensus_s = 40
        self.slowest_agent_s = 0.5
        self.now_s = 0
        self.hosts = Hosts(self)
        self.switch = Switch(self)
        self.supervisor = Supervisor(self.spec, bytes(32), self.hosts, self.switch, group)
        self.control = ControlServer(self.supervisor, NoPorts(), Mode(self.spec))
        self.requests = []

    def chance(self, share):
        return self.random.random() < share

    async def dawdle(self):
        await asyncio.sleep(self.random.choice([0, 0.01, 0.3, 1.5]) * self.random.random())

    def draw_agent_delay_s(self):
        return self.slowest_agent_s * self.random.random()

    def list_living(self):
        return [node for node in self.latest.values() if node.is_alive and node.is_plugged]

    def on_launch(self, number):
        """Check that a kernel may be started."""

    def on_corosync_packet(self, node):
        """Check that the supervisor may send a packet to this node's corosync."""

    # -- for stories ---------------------------------------------------------------------------

    def ask(self, request, line=None):
        """Send a request; the returned task has the answer, or the error."""
        logger.info("request: %s", request)
        self.requests.append(self.group.create_task(self._ask(request, line or Line(None))))
        return self.requests[-1]

    async def _ask(self, request, line):
        sent = []
        line.post = sent.append
        removed = request.nodes if isinstance(request, requests.Remove) else ()
        victims = [self.latest[node] for node in removed if node in self.latest]
        try:
            await self.control.answer(line, wire.decode(wire.encode(request)))
        except SsiError as error:
            logger.info("error: %s", error)
            return error
        for victim in victims:
            victim.check_dead()
        return sent[-1]

    async def do(self, request):
        """Return the answer to a request that must succeed."""
        asking = self.ask(request)
        await self.wait(asking.done, "a request does not end")
        assert not isinstance(asking.result(), SsiError), asking.result()
        return asking.result()

    async def split(self, *sides):
        """Without `sides`, heal the network."""
        await self.ask(requests.Net(Faults(tuple(map(frozenset, sides)))))

    async def wait(self, condition, complaint, within_s=LONGEST_S):
        until_s = self.hosts.read_clock() + within_s
        while not condition():
            assert self.hosts.read_clock() < until_s, complaint
            await asyncio.sleep(TICK_S / 2)

    def is_whole(self, *numbers):
        """Return whether just these nodes are up, in one ring whose root works."""
        members = self.supervisor.state.members
        return members.keys() == set(numbers) and all(
            one.is_ready and set(one.ring) == set(numbers) and self.latest[node].gets_locks
            for node, one in members.items()
        )

    async def wait_whole(self, *numbers, within_s=60):
        complaint = f"the cluster is not nodes {numbers}"
        await self.wait(lambda: self.is_whole(*numbers), complaint, within_s)

    # -- the course of time --------------------------------------------------------------------

    async def play(self, story):
        ticking = self.group.create_task(self._tick())
        ending = self.group.create_task(self._end())
        await story(self)
        self.supervisor.finished.set()
        await self.wait(lambda: all(one.done() for one in self.requests), "a request does not end")
        await self.wait(ending.done, "the cluster does not end")
        assert not self.list_living(), "a kernel outlives its cluster"
        ticking.cancel()

    async def _end(self):
        await self.supervisor.finished.wait()
        await self.supervisor.switch_off()

    async def _tick(self):
        while True:
            await asyncio.sleep(TICK_S)
            if not self.hosts.paused_at_s:
                self.now_s = self.hosts.read_clock()
                self._run_nodes()
                self._check()

    def _run_nodes(self):
        running = [node for node in self.list_living() if node.runs]
        sides = collections.defaultdict(list)
        for node in running:
            node.is_harmed |= bool(self.switch.faults.groups)
            if node.has_corosync and not node.has_left:
                sides[self.switch.find_side(node)].append(node)
        for side in sides.values():
            run_ring(side, self.consensus_s)
        self.random.shuffle(running)
        for node in running:
            node.tick()

    def _check(self):
        state = self.supervisor.state
        assert not machine.step(state, state.now_s, machine.on_time), "a step has left work undone"
        for node, member in state.members.items():
            if loss := getattr(member.phase, "loss", ""):
                boot = self.latest[node]
                assert boot.is_harmed or boot.going, f"the healthy node{node} is killed: {loss}"


def simulate(story, seed, world_class=World):
    """Play `story`, a coroutine function that takes the world."""

    async def run():
        async with asyncio.TaskGroup() as group:
            await world_class(seed, group).play(story)

    try:
        with asyncio.Runner(loop_factory=Loop) as runner:
            runner.run(run())
    except ExceptionGroup as errors:
        error = errors
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        error.add_note(f"repeat with SIMULATION_SEED={seed} SIMULATION_RUNS=1 --log-level=INFO")
        raise error from None

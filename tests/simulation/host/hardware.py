# SPDX-License-Identifier: GPL-2.0-or-later
"""The hosts and the switch, as the supervisor uses them."""

import asyncio
import contextlib

from ssi.common import totem
from ssi.common.errors import SsiError
from ssi.host.net.datagram import render_datagram
from ssi.host.net.faults import Faults
from ssi.host.remote.placement import MAIN

HEADER_BYTES = len(render_datagram(1, totem.PORT, b""))


class Switch:
    def __init__(self, world):
        self.world = world
        self.faults = Faults()
        self.apart = frozenset()

    def find_side(self, node):
        """Return a value that is equal for the nodes that reach each other."""
        if node.number in self.apart or not node.is_plugged:
            return node
        return next((group for group in self.faults.groups if node.number in group), None)

    async def apply(self, faults):
        self.faults = faults

    async def keep_apart(self, nodes):
        await self.world.dawdle()
        self.apart = nodes

    async def send(self, number, frame):
        node = self.world.latest[number]
        self.world.on_corosync_packet(node)
        # corosync drops a leave that comes at a bad moment.
        if node.is_plugged and self.world.chance(0.8):
            failed = totem.list_failed(frame[HEADER_BYTES:])
            node.given_up |= {one.number for one in node.ring if one.number in failed}


class Hosts:
    notes = ()

    def __init__(self, world):
        self.world = world
        self.names = {}
        self.broken = set()
        """The nodes whose next kernel cannot be started."""
        self.paused_at_s = None
        self._paused_s = 0.0
        self._running = set()

    def read_clock(self):
        return (self.paused_at_s or asyncio.get_running_loop().time()) - self._paused_s

    def name_of(self, node):
        return self.names.get(node, MAIN)

    def count_cpus(self, _):
        return 2

    def disk_of(self, node):
        return self.name_of(node) == MAIN

    def booting(self, _):
        return contextlib.nullcontext()

    async def pause(self, _):
        self.paused_at_s = asyncio.get_running_loop().time()
        await self.world.dawdle()

    async def resume(self):
        self._paused_s += asyncio.get_running_loop().time() - self.paused_at_s
        self.paused_at_s = None
        await self.world.dawdle()

    async def prepare(self, wanted, _):
        await self.world.dawdle()
        self.names |= {node: name for node, name in wanted.items() if node not in self._running}

    @contextlib.asynccontextmanager
    async def run_node(self, number, token_ms):
        assert number not in self._running, "a node has two kernels"
        assert not self.paused_at_s, "a kernel starts during a pause"
        self.world.on_launch(number)
        self._running.add(number)
        try:
            await self.world.dawdle()
            if number in self.broken:
                self.broken.remove(number)
                raise SsiError(f"node{number} has no room")
            yield self.world.node_class(self.world, number, self.name_of(number), token_ms).virtual
            await self.world.dawdle()
        finally:
            self._running.remove(number)

    async def lose(self, name):
        """Cut a far host off. Its kernels run on, and the supervisor gives them up later."""
        nodes = [node for node in self.world.list_living() if node.host == name]
        for node in nodes:
            node.is_plugged = False
            node.is_harmed = True
        await asyncio.sleep(self.world.random.choice([0, 15]))
        for node in nodes:
            node.virtual.cut_off = f"its host {name} was lost"
            node.report_end()

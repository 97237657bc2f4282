# SPDX-License-Identifier: GPL-2.0-or-later
"""Random stories of standalone nodes, each of which crashes, reboots and powers off alone."""

import asyncio

from simulation.host.stories import Story
from ssi.host.cluster.requests import Add, Stop
from ssi.host.remote.placement import MAIN


class StandaloneStory(Story):
    def __init__(self, world):
        super().__init__(world)
        self.hosts = [MAIN]
        self.acts = ACTS

    async def stall(self, node):
        """Nobody misses a standalone node, so a stall is no reason to kill it."""
        node.stalls_until_s = self.world.now_s + self._draw_s()
        node.is_slow = True

    async def take_snapshot(self, node):
        """A stop does not wait for a snapshot that has begun earlier."""
        for one in self.world.list_living():
            one.is_slow = True
        await super().take_snapshot(node)

    async def power_off(self, node):
        node.going = node.going or "poweroff"

    async def power_off_all(self, _):
        for node in self.world.list_living():
            await self.power_off(node)

    async def reboot(self, node):
        node.going = node.going or "reboot"

    async def reboot_in_vain(self, node):
        self.random.choice([self.world.hosts.broken, self.world.damaged]).add(node.number)
        await self.reboot(node)

    async def disturb_reboot(self, node):
        await self.reboot(node)
        await asyncio.sleep(8 * self.random.random())
        act = self.random.choice([self.crash, self.remove, self.restart_ssid, self.stop])
        await act(self.world.latest[node.number])

    def _is_calm(self):
        world, state = self.world, self.world.supervisor.state
        living = world.list_living()
        return (
            not state.starts
            and all(node.runs and not (node.going or node.is_harmed) for node in living)
            and world.is_whole(*(node.number for node in living))
        )

    async def _check_recovery(self):
        """The nodes settle, all other nodes can boot, and all stop in order."""
        world = self.world
        await world.wait(self._is_calm, "the nodes do not settle")
        if not world.supervisor.finished.is_set():
            world.hosts.broken.clear()
            world.damaged.clear()
            numbers = {*self.numbers, *world.supervisor.nodes, len(self.numbers) + 2}
            await world.do(Add(sorted(numbers)))
            assert world.is_whole(*numbers)
            assert (await world.do(Stop(60))).killed == []


ACTS = {
    Story.crash: 4,
    Story.give_up: 1,
    Story.restart_ssid: 3,
    Story.pause: 2,
    Story.add: 5,
    Story.remove: 2,
    Story.replace: 3,
    Story.stop: 1,
    StandaloneStory.stall: 3,
    StandaloneStory.take_snapshot: 1,
    StandaloneStory.power_off: 2,
    StandaloneStory.power_off_all: 1,
    StandaloneStory.reboot: 5,
    StandaloneStory.reboot_in_vain: 2,
    StandaloneStory.disturb_reboot: 4,
}
"""With their weights."""


async def play_standalone(world):
    await StandaloneStory(world).play()

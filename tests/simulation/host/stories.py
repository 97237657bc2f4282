# SPDX-License-Identifier: GPL-2.0-or-later
"""Random stories: faults and orders at the same time, after which the cluster must work again."""

import asyncio
import logging

from simulation.host.wires import Line
from ssi.common.hostmessages import Dying
from ssi.common.nodes import FEW
from ssi.host.cluster.requests import Add, AddOn, Pause, Remove, Start, Steer, Stop
from ssi.host.nodes.activity import Doing
from ssi.host.remote.placement import MAIN

logger = logging.getLogger(__name__)


class Story:
    """Each act gets a living node, and runs beside the later acts."""

    def __init__(self, world):
        self.world = world
        self.random = world.random
        self.numbers = range(1, self.random.choice([2, 3, 3, 3, 4, 5, 5, FEW + 3]) + 1)
        self.hosts = self.random.choice([[MAIN], [MAIN, "a", "b"]])
        self.acts = ACTS

    def _pick_some(self):
        return self.random.sample(self.numbers, self.random.randint(1, len(self.numbers)))

    def _draw_s(self):
        return self.random.choice([1, 5, 20, 100]) * self.random.random()

    async def crash(self, node):
        node.is_harmed = True
        node.end()

    async def give_up(self, node):
        node.is_harmed = True
        node.ssid.send(Dying("its root has failed"))

    async def stall(self, node):
        node.doing = self.random.choice([Doing.HELD, Doing.IDLE])
        node.stalls_until_s = self.world.now_s + self._draw_s()
        node.is_harmed = True

    async def stall_ssid(self, node):
        node.ssid_stalls_until_s = self.world.now_s + self._draw_s()
        node.is_harmed |= len(self.hosts) > 1  # a server must withdraw its exports in time

    async def stall_locks(self, node):
        if node.locks:
            node.locks.stalls_until_s = self.world.now_s + 20 * self.random.random()

    async def restart_ssid(self, node):
        node.restart_ssid()

    async def lose_host(self, node):
        if node.host != MAIN:
            await self.world.hosts.lose(node.host)

    async def split(self, _):
        one = set(self._pick_some())
        await self.world.split(*filter(None, [one, set(self._pick_some()) - one]))
        await asyncio.sleep(self._draw_s())
        await self.world.split()

    async def pause(self, _):
        await self.world.ask(Pause(paused=True))
        await asyncio.sleep(self._draw_s())
        await self.world.ask(Pause(paused=False))

    async def take_snapshot(self, _):
        line = Line(None)
        self.world.ask(Steer(), line)
        await self.world.dawdle()
        line.feed({"paused": True})
        await asyncio.sleep(self._draw_s())
        line.hang_up()

    async def add(self, _):
        if self.world.chance(0.1):
            self.world.hosts.broken.add(self.random.choice(self.numbers))
        line = Line(None)
        self.world.ask(Add([*self._pick_some(), len(self.numbers) + 1]), line)
        if self.world.chance(0.3):
            await asyncio.sleep(self._draw_s())
            line.hang_up()

    async def remove(self, node):
        await self.world.ask(Remove([node.number], stays=True))

    async def replace(self, node):
        await self.remove(node)
        await self.world.ask(AddOn([node.number], host=self.random.choice(self.hosts)))

    async def leave(self, node):
        node.going = node.going or "alone"

    async def reboot(self, node):
        if node.is_mounted and node.runs and node.gets_locks:
            for one in node.ring:
                one.going = one.going or "reboot"

    async def stop(self, _):
        await self.world.ask(Stop(self.random.choice([0, 20])))

    async def play(self):
        world = self.world
        world.slowest_agent_s = self.random.choice([0.5, 8])
        world.consensus_s = self.random.choice([40, 40, 1])
        hosts = {node: self.random.choice(self.hosts) for node in self.numbers[1:]}
        starting = world.ask(Start(list(self.numbers), hosts))
        if world.chance(0.85):
            await world.wait(starting.done, "a request does not end")
        acts = []
        count = self.random.randint(2, 10)
        for act in self.random.choices(list(self.acts), self.acts.values(), k=count):
            await asyncio.sleep(self.random.choice([0, 0.5, 3, 12]) * self.random.random())
            if living := world.list_living():
                node = self.random.choice(living)
                logger.info("%.2f s: %s, node%d", world.now_s, act.__name__, node.number)
                acts.append(world.group.create_task(act(self, node)))
        await world.wait(
            lambda: all(task.done() for task in [*acts, *world.requests]),
            "a request does not end",
        )
        await self._check_recovery()

    def _is_calm(self):
        world, state = self.world, self.world.supervisor.state
        living = world.list_living()
        return (
            not state.starts
            and state.members.keys() == {node.number for node in living}
            and all(world.now_s > max(n.stalls_until_s, n.ssid_stalls_until_s) for n in living)
            and all(state.arbiter.is_standing(node.number) and not node.going for node in living)
            and all(world.now_s > node.locks.stalls_until_s for node in living if node.locks)
            and world.is_whole(*state.members)
        )

    async def _check_recovery(self):
        """The survivors settle, all other nodes can join them, and all stop in order."""
        world = self.world
        await world.wait(self._is_calm, "the survivors do not settle")
        if not world.supervisor.finished.is_set():
            assert not world.supervisor.state.rebooting, "a reboot does not come"
            world.hosts.broken.clear()
            up = set(world.supervisor.nodes)
            missing = {*self.numbers, len(self.numbers) + 2} - up
            await world.do(AddOn(sorted(missing), host=MAIN))
            await world.wait_whole(*up, *missing)
            assert (await world.do(Stop(60))).killed == []


ACTS = {
    Story.crash: 4,
    Story.give_up: 1,
    Story.stall: 3,
    Story.stall_ssid: 3,
    Story.stall_locks: 3,
    Story.restart_ssid: 3,
    Story.lose_host: 4,
    Story.split: 4,
    Story.pause: 2,
    Story.take_snapshot: 1,
    Story.add: 5,
    Story.remove: 2,
    Story.replace: 6,
    Story.leave: 1,
    Story.reboot: 3,
    Story.stop: 1,
}
"""With their weights."""


async def play_at_random(world):
    await Story(world).play()

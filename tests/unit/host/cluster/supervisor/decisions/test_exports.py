# SPDX-License-Identifier: GPL-2.0-or-later
"""Servers and clients boot, restart their ssid, obey late and die in any order."""

import collections
import random

import pytest

from ssi.common.hostmessages import ServeRoot
from ssi.host.cluster.supervisor.decisions.exports import Exports

SERVERS, CLIENTS = (1, 2), (3, 4, 5)


class World:
    def __init__(self):
        self.exports = Exports()
        self.boots, self.served, self.used, self.ended = {}, {}, {}, set()
        self.orders = collections.defaultdict(collections.deque)
        self.confirmed = set()

    def greet(self, node, step):
        if node not in self.ended:
            self.orders[node].clear()
            boot = self.boots.setdefault(node, str(step))
            self.exports.greeted(node, boot, has_disk=node in SERVERS)

    def end(self, node, _):
        if node in self.boots:
            self.ended.add(node)
            self.exports.release(node)

    def obey(self, node, _):
        if self.orders[node] and node not in self.ended:
            order = self.orders[node].popleft()
            if isinstance(order, ServeRoot):
                self.served[node] = order.clients
                self.exports.served(node, order.serial)
            else:
                self.used[node] = order

    def supervise(self):
        for node in [one for one in self.ended if not self.exports.find_holder(one)]:
            self.exports.died(node)
            self.ended.remove(node)
            self.confirmed.add(self.boots.pop(node))
            for table in self.served, self.used, self.orders:
                table.pop(node, None)
        for node, order in self.exports.orders():
            self.orders[node].append(order)
        writers = [boot for boots in self.served.values() for boot in boots]
        assert len(writers) == len(set(writers)), "a client has two living servers"
        assert self.confirmed.isdisjoint(writers), "a client that counts as dead can write"


@pytest.mark.parametrize("seed", range(20))
def test_no_late_write_is_possible_and_each_client_gets_a_server(seed):
    chance, world = random.Random(seed), World()
    for step in range(1000):
        act = chance.choice([world.greet, world.greet, world.end, *4 * [world.obey]])
        act(chance.choice(SERVERS + CLIENTS), step)
        world.supervise()
    world.greet(1, -1)
    for node in 50 * (SERVERS + CLIENTS):
        world.supervise()
        world.obey(node, 0)
    assert not world.ended
    for node in world.boots.keys() & CLIENTS:
        assert world.boots[node] in world.served[world.used[node].node]

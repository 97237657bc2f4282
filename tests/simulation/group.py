# SPDX-License-Identifier: GPL-2.0-or-later
"""Many copies of ssid's own Cluster and Gossip, on a simulated corosync and a simulated clock."""

import asyncio
import collections
import itertools
import random
from types import SimpleNamespace
from unittest import mock

from simulation.world import Loop
from ssi.common.hostmessages import Died
from ssi.node.cluster import cluster as module
from ssi.node.cluster.cpg import Change
from ssi.node.cluster.state.registers import SetRegister
from ssi.node.cluster.state.replica import Snapshot
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import Node, NodeState, View
from ssi.node.services.leveller.choice import Load
from ssi.node.services.leveller.gossip import Gossip

DELAY_S = 0.01
AT_ONCE = 10
NONE = frozenset()


class Daemon:
    """One node's Cluster, with its connection to the group."""

    def __init__(self, ring, node):
        self._ring, self._node, self._inbox = ring, node, []
        members = SimpleNamespace(view=None, votes=True, founds=False)
        host = SimpleNamespace(on=lambda *_: None, send=lambda _: None)
        self.cluster = module.Cluster(node, str(node), members, host)
        self.cluster._group = self
        self.cluster._receipts = SimpleNamespace(send=self._send_receipt)
        self.cluster._is_crowded = lambda: False  # the pause needs a descriptor

    def send(self, data):
        self._ring.deliver(module.Cluster._on_message, self._node, data)
        return True

    def _send_receipt(self, receipt):
        self._ring.daemons[receipt.to].post(
            module.Cluster._on_receipts, {self._node: receipt.index}
        )

    def post(self, *event):
        self._ring.deliveries += 1
        if not self._inbox:
            asyncio.get_running_loop().call_later(DELAY_S, self.cluster._dispatch)
        self._inbox.append(event)

    def dispatch(self):
        events, self._inbox = self._inbox, []
        for handler, *arguments in events:
            handler(self.cluster, *arguments)


class Ring:
    """A cluster whose nodes are all up."""

    def __init__(self, count):
        self.deliveries = 0
        self.daemons = {node: Daemon(self, node) for node in range(1, count + 1)}
        nodes = {node: Node(NodeState.UP, str(node), 0) for node in self.daemons}
        known = Snapshot(State(View(1, nodes, 1, "1")), 0, {})
        for daemon in self.daemons.values():
            cluster = daemon.cluster
            cluster._daemons = cluster._replica._members = frozenset(nodes)
            cluster._replica.known, cluster._replica.seen = known, dict.fromkeys(nodes, 0)
            cluster._knew = cluster._saved = known

    def deliver(self, *event):
        for daemon in self.daemons.values():
            daemon.post(*event)

    def _change(self, left=NONE, joined=NONE):
        change = Change(frozenset(self.daemons), left, joined, left, NONE)
        self.deliver(module.Cluster._on_group_change, change)

    async def commit(self):
        await self.daemons[1].cluster.commit(SetRegister("name", "value"), timeout_s=10)

    async def crash(self):
        dead = frozenset(range(1, AT_ONCE + 1))
        for node in dead:
            del self.daemons[node]
        self._change(left=dead)
        for node in dead:
            self.deliver(module.Cluster._on_died, Died(node, str(node), left=False))

    async def join(self):
        new = {node: Daemon(self, node) for node in range(1, AT_ONCE + 1)}
        self.daemons |= new
        self._change(joined=frozenset(new))
        for daemon in new.values():
            daemon.cluster.boot += " again"
        await asyncio.gather(*(daemon.cluster.rise() for daemon in new.values()))

    async def count(self, event):
        """Return the messages that a node receives until all agree on the living nodes."""
        self.deliveries = 0
        await event
        await asyncio.sleep(len(self.daemons))  # any member's turn to propose has passed
        views = {daemon.cluster.known.view.members for daemon in self.daemons.values()}
        assert views == {tuple(sorted(self.daemons))}
        return self.deliveries / len(self.daemons)


def count_messages(count):
    """Return the messages that a node of `count` receives on average, by event."""

    async def run():
        ring = Ring(count)
        return {
            "one operation": await ring.count(ring.commit()),
            f"{AT_ONCE} deaths": await ring.count(ring.crash()),
            f"{AT_ONCE} joins": await ring.count(ring.join()),
        }

    no_files = mock.patch.multiple(module, replace_file=lambda *_: None, _read_saved=lambda: None)
    with no_files, asyncio.Runner(loop_factory=Loop) as runner:
        return runner.run(run())


def spread_loads(count, rounds=30):
    """Return the most connections that a node's gossip opens, and the fewest loads a node knows."""
    random.seed(count)
    nodes = {node: Gossip(node) for node in range(1, count + 1)}
    peers = collections.defaultdict(set)
    for now_s, (node, gossip) in itertools.product(range(rounds), nodes.items()):
        gossip.put(node, Load(0, 1, 1, 100, 100), now_s)
        rumors = gossip.render(nodes, now_s)
        for listener in gossip.choose_listeners(nodes):
            nodes[listener].merge(rumors, now_s)
            peers[node].add(listener)
    known = (len(gossip.list_fresh(nodes, rounds)) for gossip in nodes.values())
    return max(map(len, peers.values())), min(known)

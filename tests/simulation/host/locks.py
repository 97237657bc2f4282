# SPDX-License-Identifier: GPL-2.0-or-later
"""corosync's rings, and dlm_controld with its fence agents."""

import dataclasses

from ssi.common.hostmessages import Fence, FenceRecorded
from ssi.host.cluster.supervisor.decisions.fencing import RECORD_S

TICK_S = 0.25


def run_ring(side, consensus_s):
    """Let the corosyncs that hear each other wait for a missed node, or form a ring."""
    heard = {node.number for node in side}
    given_up = set().union(*(node.given_up for node in side))
    known = {one.number for node in side for one in node.ring if not one.has_left}
    if known - heard - given_up:
        for node in side:
            node.silent_s += TICK_S
            node.heard = heard
        if all(node.silent_s < node.token_ms / 1000 + consensus_s for node in side):
            return
    if any(node.ring != side or node.is_gathering for node in side):
        number = max(node.ring_number for node in side) + 1
        for node in side:
            node.ring = side
            node.ring_number = number
            node.given_up = set()
    reboots = any(node.going == "reboot" for node in side)
    for node in side:
        node.silent_s = 0
        if reboots:  # that is in the replicated state
            node.going = node.going or "reboot"


@dataclasses.dataclass
class Agent:
    """One run of the fence agent."""

    victim: object
    began_s: float
    asks_s: float | None
    answered_s: float | None = None
    records_s: float = 0


class Locks:
    """One node's dlm_controld."""

    def __init__(self, node):
        self.node = node
        self.world = node.world
        self.peers = []
        self.stalls_until_s = 0
        """Meanwhile only the agents run."""
        self.agents = {}
        """By the victim's boot, which also is the request's ID."""

    def tick(self):
        now_s = self.world.hosts.read_clock()
        for agent in self.agents.values():
            if agent.asks_s and now_s >= agent.asks_s:
                agent.asks_s = None
                request = Fence(agent.victim.number, agent.victim.boot, now_s - agent.began_s)
                self.node.virtual.fence.feed(request)
        if now_s < self.stalls_until_s:
            return
        peers = [one for one in self.node.ring if one.locks]
        for one in self.peers:
            if one not in peers and not one.has_left:
                asks_s = now_s + self.world.draw_agent_delay_s()
                self.agents.setdefault(one.boot, Agent(one, now_s, asks_s))
        self.peers = peers
        for agent in list(self.agents.values()):
            self._collect(agent, now_s)

    def _collect(self, agent, now_s):
        victim, line = agent.victim, self.node.virtual.fence
        if any(one.number == victim.number and one is not victim for one in self.peers):
            is_fresh = agent.answered_s and now_s - agent.answered_s < RECORD_S - 1
            assert not is_fresh, "a fence's result expels the victim's next boot"
            del self.agents[victim.boot]
        elif agent.answered_s and now_s >= agent.records_s:
            del self.agents[victim.boot]
            line.feed(FenceRecorded(victim.number))

    def on_fenced(self, answer):
        agent = self.agents.get(answer.id)
        if agent and self.node.is_alive and self.node.is_plugged:
            agent.victim.check_dead()
            agent.answered_s = self.world.hosts.read_clock()
            agent.records_s = agent.answered_s + self.world.draw_agent_delay_s()

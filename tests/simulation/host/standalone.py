# SPDX-License-Identifier: GPL-2.0-or-later
"""Standalone nodes, which have no corosync and no locks, and the checks that hold for them."""

import collections
import math

from simulation.host.node import Node
from simulation.host.world import SPEC, World
from ssi.common import hostmessages as messages
from ssi.common.events import EventKind
from ssi.host.cluster import requests

HARMLESS = (
    messages.Key,
    messages.LeaveCluster,
    messages.Resumed,
    messages.Died,
    messages.ExpectedVotes,
)
"""The messages that need no ring. A standalone node ignores the last two."""

REBOOT_S = 10
"""More than the simulated host takes between the end of a kernel and the start of the next."""


class StandaloneNode(Node):
    """One boot of a standalone node. It writes to its data disk for as long as it lives."""

    def __init__(self, world, number, host, token_ms):
        super().__init__(world, number, host, token_ms)
        self.ssid = StandaloneSsid(self, restarted=False)
        self.was_up = self.is_removed = self.is_slow = False
        self.awaits_reboot = False
        """Whether the node has announced a reboot, and its next kernel has not been started."""
        self.ended_s = math.inf

    @property
    def may_write(self):
        return self.is_alive

    async def kill(self):
        is_asked = self.is_removed or self.world.is_ending or self.world.is_adding(self.number)
        assert is_asked or self.is_harmed or not self.was_up, f"nobody asked to kill {self.boot}"
        await super().kill()

    def _take(self, message):
        assert isinstance(message, HARMLESS), f"a standalone node gets {message}"
        super()._take(message)

    def end(self):
        self.ended_s = min(self.ended_s, self.world.hosts.read_clock())
        super().end()

    def restart_ssid(self):
        self.ssid = StandaloneSsid(self, restarted=True)


class StandaloneSsid:
    """One run of a standalone node's daemon. Its work is a generator, which yields to wait."""

    def __init__(self, node, *, restarted):
        self.node = node
        self.inbox = []
        self._has_key = False
        self._work = self._run(restarted)

    def send(self, message):
        self.node.virtual.line.feed(message)

    def tick(self):
        next(self._work, None)
        while self.inbox:
            order = self.inbox.pop(0)
            self._has_key |= isinstance(order, messages.Key)
            if isinstance(order, messages.LeaveCluster):
                self.node.going = self.node.going or "poweroff"

    def _linger(self):
        yield from range(self.node.world.random.choice([1, 3, 8]))

    def _run(self, restarted):
        node = self.node
        if restarted:  # the input for the first ssid waits until that opens the line
            self.inbox.clear()
        self.send(messages.Hello(node.number, restarted, node.boot, messages.PROTOCOL_VERSION))
        while not self._has_key:
            yield
        yield from self._linger()
        if node.number in node.world.damaged and not node.was_up:
            node.world.damaged.remove(node.number)
            self.send(messages.Trouble("the data disk is damaged"))
            return
        node.was_up = True
        self.send(messages.PhaseReached("ready"))
        while not node.going:
            yield
        self.send(messages.PhaseReached("stopping"))
        yield from self._linger()
        node.awaits_reboot = node.going == "reboot"
        self.send(messages.Going(node.going))
        yield from self._linger()
        node.end()


class StandaloneWorld(World):
    """Nothing happens to a standalone node unless the node itself or a user has asked for it."""

    spec = SPEC.with_separate(separate=True)
    node_class = StandaloneNode

    def __init__(self, seed, group):
        super().__init__(seed, group)
        self.damaged = set()
        """The nodes whose next boot fails."""
        self.is_ending = False
        """Whether there is a reason for the cluster to end."""
        self._adding = []

    def is_adding(self, number):
        return any(number in request.nodes for request in self._adding)

    def is_whole(self, *numbers):
        members = self.supervisor.state.members
        return members.keys() == set(numbers) and all(one.is_ready for one in members.values())

    def on_launch(self, number):
        last = self.latest.get(number)
        is_reboot = last and last.awaits_reboot and not last.is_removed
        assert is_reboot or self.is_adding(number), f"nobody asked to boot node{number}"
        if last:
            last.awaits_reboot = False

    def on_corosync_packet(self, node):
        raise AssertionError(f"the standalone node{node.number} gets a packet for corosync")

    async def _ask(self, request, line):
        match request:
            case requests.Start() | requests.Add():
                self._adding.append(request)
                answer = await super()._ask(request, line)
                self._adding.remove(request)
                self.is_ending |= isinstance(request, requests.Start) and not _is_success(answer)
                return answer
            case requests.Remove():
                return await self._remove(request, line)
            case requests.Stop():
                return await self._stop(request, line)
        return await super()._ask(request, line)

    async def _remove(self, request, line):
        victims = [self.latest[node] for node in request.nodes if node in self.supervisor.nodes]
        spared = [victim for victim in victims if not victim.is_removed]
        for victim in victims:
            victim.is_removed = True
        answer = await super()._ask(request, line)
        if isinstance(answer, Exception):  # refused at once
            for victim in spared:
                victim.is_removed = False
        return answer

    async def _stop(self, request, line):
        was_ending, self.is_ending = self.is_ending, True
        answer = await super()._ask(request, line)
        if isinstance(answer, Exception):  # refused at once
            self.is_ending = was_ending
        elif request.within_s:
            late = [self.latest[node] for node in answer.killed]
            slow = [one for one in late if one.is_slow or not one.was_up]
            assert late == slow, "a stop kills a healthy node"
        return answer

    async def play(self, story):
        async def play_to_the_end(world):
            await story(world)
            self.is_ending = True

        await super().play(play_to_the_end)

    def _check(self):
        super()._check()
        assert not self.switch.apart, "a standalone node is isolated"
        assert self.is_ending or not self.supervisor.finished.is_set(), "the cluster ends unasked"
        for node in self.latest.values():
            if node.awaits_reboot and not (node.is_removed or self.is_ending):
                assert self.now_s < node.ended_s + REBOOT_S, f"node{node.number} does not reboot"
        for number, loss in self.supervisor.losses.items():
            is_removed = number in self.latest and self.latest[number].is_removed
            assert not (is_removed and "died" in loss.why), f"the removed node{number} is lost"
        self._check_events()

    def _check_events(self):
        """The monitors learn once of each boot that has come up, and once of each death."""
        events = self.control._testbed.timeline.events
        if len(events) == events.maxlen:
            return
        told = collections.Counter((event.kind, event.node) for event in events)
        boots = collections.Counter(one.number for one in self.boots.values())
        ups = collections.Counter(one.number for one in self.boots.values() if one.was_up)
        for node in boots:
            deaths = boots[node] - (node in self.supervisor.nodes)
            assert told[EventKind.NODEDOWN, node] == deaths, f"node{node} dies without an event"
            if node not in self.supervisor.nodes:
                assert told[EventKind.NODEUP, node] == ups[node], "a boot is not shown just once"


def _is_success(answer):
    return not isinstance(answer, Exception) and not answer.cancelled

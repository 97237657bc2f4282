# SPDX-License-Identifier: GPL-2.0-or-later
"""One boot of a node: its kernel, its writes to the root, and what its ssid tells the host."""

import asyncio
import signal

from simulation.host.locks import TICK_S, Locks
from simulation.host.wires import Line
from ssi.common import hostmessages as messages
from ssi.common.nodes import FEW
from ssi.host.nodes.activity import Activity, Doing
from ssi.host.nodes.node import VirtualNode
from ssi.host.remote.placement import MAIN

UNMOUNT_S = 15


class Node:
    """A kernel, and all that outlives an ssid. A node writes all the time while it is mounted."""

    def __init__(self, world, number, host, token_ms):
        self.world = world
        self.number = number
        self.host = host
        self.token_ms = token_ms
        self.group = len(world.boots) + 1
        self.boot = f"{number}-{self.group}"
        world.boots[self.boot] = world.latest[number] = self
        self.is_alive = self.is_plugged = True
        self.is_harmed = False
        """Whether the story has given the host a reason to kill the node."""
        self.stalls_until_s = self.ssid_stalls_until_s = 0
        self.doing = Doing.HELD
        """What the host sees of a stall."""
        self._ended = asyncio.Event()

        self.has_corosync = self.votes = self.has_left = False
        self.ring, self.heard, self.given_up = [], set(), set()
        self.ring_number = self.silent_s = 0
        self.locks = None
        self.going = ""

        self.is_mounted = False
        self.server = None
        self.exports = set()
        self.queued = set()
        """The clients whose writes wait in this server."""

        self.ssid = Ssid(self, restarted=False)
        fence = Line(self._take)
        self.virtual = VirtualNode(number, self, self._sample, None, Line(self._take), fence, None)

    # -- for the supervisor --------------------------------------------------------------------

    async def wait(self):
        await self._ended.wait()
        return -signal.SIGKILL

    async def kill(self):
        await self.world.dawdle()
        if self.is_plugged:
            self.end()
        await self.wait()

    def _sample(self):
        if not self.is_plugged:
            return Activity(Doing.HELD, 0)
        return Activity(Doing.IDLE if self.runs else self.doing, 0)

    def _take(self, message):
        if isinstance(message, messages.Died):
            self.world.boots[message.boot].check_dead()
        if isinstance(message, messages.UseRoot) and self.server and self in self.server.queued:
            assert message.boot == self.server.boot, "an old write may land on a newer one"
        if isinstance(message, messages.Fenced):
            self.locks.on_fenced(message)
        elif self.is_plugged:
            self.ssid.inbox.append(message)

    # -- for the world -------------------------------------------------------------------------

    @property
    def runs(self):
        return self.is_alive and self.world.now_s >= self.stalls_until_s

    @property
    def is_gathering(self):
        return self.silent_s >= self.token_ms / 1000

    @property
    def has_queued(self):
        return bool(self.server) and self in self.server.queued

    @property
    def may_write(self):
        return (self.is_alive and self.is_plugged and self.is_mounted) or self.has_queued

    @property
    def reaches_disk(self):
        if self.host == MAIN:
            return True
        server, find_side = self.server, self.world.switch.find_side
        return server and self.boot in server.exports and find_side(server) == find_side(self)

    @property
    def gets_locks(self):
        """Whether the ring works, has a vote, and has no fence to wait for."""
        lockers = [one for one in self.ring if one.locks]
        return (
            not self.silent_s
            and any(one.votes for one in lockers)
            and all(one.locks.peers == lockers and not one.locks.agents for one in lockers)
        )

    def check_dead(self):
        assert not self.may_write, f"node{self.number} writes after it was declared dead"

    def end(self):
        self.is_alive = False
        self.exports, self.queued = set(), set()
        if self.is_plugged:
            self.report_end()

    def report_end(self):
        self.virtual.line.hang_up()
        self.virtual.fence.hang_up()
        self._ended.set()

    def restart_ssid(self):
        self.ssid = Ssid(self, restarted=True)

    def tick(self):
        if self.world.chance(0.2):
            self.queued.clear()
        if self.is_mounted and self.server and not self.going and self.reaches_disk:
            self.server.queued.add(self)
        if self.locks and not self.has_left:
            self.locks.tick()
        if self.world.now_s >= self.ssid_stalls_until_s and self.world.chance(0.7):
            self.ssid.tick()


class Ssid:
    """One run of a node's daemon. Its work is a generator, which yields whenever it waits."""

    def __init__(self, node, *, restarted):
        self.node = node
        self.world = node.world
        self.inbox = []
        self._hello = messages.Hello(node.number, restarted, node.boot, messages.PROTOCOL_VERSION)
        self._is_admitted = self._is_held = self._has_journal = self._is_leaving = False
        self._ring_number = 0
        self._work = self._boot()

    def send(self, message):
        if self.node.is_plugged:
            self.node.virtual.line.feed(message)

    def tick(self):
        node = self.node
        if self._hello:
            self.inbox.clear()  # UML drops the input of a line that nobody has open
            self.send(self._hello)
            self._hello = None
        while self.inbox:
            self._obey(self.inbox.pop(0))
        if self._ring_number != node.ring_number:
            self._ring_number = node.ring_number
            quorate = any(one.votes for one in node.ring)
            members = [one.number for one in node.ring]
            self.send(messages.RingChanged(node.ring_number, quorate, members))
        if node.is_gathering:
            self.send(messages.Heard(sorted(node.heard)))
        if node.going and not self._is_leaving:
            self._is_leaving = True
            self._work = self._leave()
        next(self._work, None)

    def _obey(self, order):
        node = self.node
        match order:
            case messages.Admit():
                self._is_admitted = True
            case messages.Vote():
                node.votes = True
            case messages.Hold(holds):
                self._is_held = holds
            case messages.TokenTime(ms):
                node.token_ms = ms
            case messages.AddJournals(0):
                self._has_journal = True
            case messages.AddJournals(wanted):
                self.world.journals = max(self.world.journals, wanted)
                self.send(messages.JournalsAdded(wanted))
            case messages.ServeRoot(serial, clients):
                node.exports, node.queued = set(clients), set()
                self.send(messages.RootServed(serial))
            case messages.UseRoot(_, boot):
                node.server = self.world.boots[boot]
            case messages.LeaveCluster():
                node.going = node.going or "poweroff"

    def _reach(self, phase):
        self.send(messages.PhaseReached(phase))

    def _boot(self):
        node = self.node
        yield self._reach("init")
        node.has_corosync = True
        yield from _until(lambda: node.ring)
        yield self._reach("ring")
        if not node.is_mounted:
            yield from _until(lambda: self._is_admitted)
            yield
            node.locks = node.locks or Locks(node)
            yield self._reach("locks")
            yield from self._mount()
        node.votes = True
        yield self._reach("mounted")
        if self._is_held:
            self.send(messages.Held())
            yield from _until(lambda: not self._is_held)
        self._reach("ready")

    def _mount(self):
        node = self.node
        while True:
            yield from _until(lambda: node.gets_locks and node.reaches_disk)
            if sum(one.is_mounted for one in node.ring) < self.world.journals:
                break
            self._has_journal = False
            self.send(messages.NeedJournal())
            yield from _until(lambda: self._has_journal)
        writers = [one for one in self.world.boots.values() if one.may_write]
        assert all(one in node.ring for one in writers), "two groups write to the root"
        node.is_mounted = True

    def _leave(self):
        node = self.node
        is_alone = node.going == "alone"
        self.send(messages.Going("poweroff" if is_alone else node.going))
        yield self._reach("leaving")
        for _ in range(int(UNMOUNT_S / TICK_S)):
            if not node.is_mounted or (node.gets_locks and not node.has_queued):
                break
            yield
        else:
            self.send(messages.Trouble("the root is still in use"))
            return
        node.is_mounted = False
        if not is_alone:
            yield from _until(lambda: not node.exports)
            if len(node.ring) > FEW:
                self.send(messages.RootClean())
                yield from range(int(UNMOUNT_S / TICK_S))
        node.has_left = True
        node.silent_s = 0
        yield self._reach("left")
        node.end()


def _until(condition):
    while not condition():
        yield

# SPDX-License-Identifier: GPL-2.0-or-later
"""What people and faults do to a process tree, and what must hold afterwards."""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import math
import signal

from simulation.ghost import GhostProgram
from simulation.kernel import HOME, PID, ROOT, SHELL, STOPPED, Process, UserProgram
from ssi.common.errors import SsiError
from ssi.node.base.pids import origin_of
from ssi.node.process.files.processset import Scope
from ssi.node.process.local.signals import Sending
from ssi.node.process.table import inquiries

SETTLE_S = 45
TAKEOVER_S = 0.1
EXITED, NOT_STARTED = 7 << 8, 126 << 8


class Story:
    """Each action takes a process of the tree, a node and a number, and uses what it needs."""

    def __init__(self, world):
        self.world, self.home = world, world.nodes[HOME]
        self.parents = {PID: SHELL}
        self.accepted = collections.defaultdict(set)
        """The signals that each process must get."""
        self.statuses = collections.defaultdict(set)
        """The statuses that the parent of each process may hear."""
        self.must_end, self.requests, self._ended_at = set(), [], {}
        self._intermediate_losses = []
        """The times at which an intermediate ghost has been killed."""

    async def begin(self, *, by_onnode=False):
        await asyncio.sleep(1)
        shell = UserProgram(Process(self.home, SHELL)).process
        process = Process(self.home, PID, shell)
        process.group = PID
        if by_onnode:
            GhostProgram(process, 2, "true")
        else:
            UserProgram(process)
            self.world.starts = 1

    def where(self, pid):
        """Return the node on which a process runs; 0 for none."""
        return sum(process.node.number for process in self.world.list_running(pid))

    def _request(self, node, work):
        if ssid := node.ssid:
            self.requests.append((ssid, ssid.spawn(work(ssid))))
            return self.requests[-1][1]
        return None

    # -- people ----------------------------------------------------------------------------------

    def move(self, pid, node, asker=0, scope=Scope.PROCESS):
        """Run `migrate` on node `asker` + 1; the task returns the reason for a refusal."""

        async def move(ssid):
            try:
                await ssid.moves.departures.move(pid, node.number, ROOT, scope)
            except SsiError as error:
                return str(error)
            return ""

        return self._request(self.world.nodes[asker % 3 + 1], move)

    def move_tree(self, _, node, asker=0):
        return self.move(PID, node, asker, Scope.TREE)

    def fork(self, pid, *_):
        for process in self.world.list_running(pid):
            child = UserProgram(Process(process.node, parent=process)).process
            self.parents[child.pid] = pid
            return child.pid
        return None

    def stop(self, *_):
        for process in self.world.list_running():
            process.stop()

    def resume(self, *_):
        for process in self.world.list_running():
            process.resume()

    def exit(self, pid, *_):
        self._end([one for one in self.world.list_running(pid) if not one.is_stopped], EXITED)

    def kill_copy(self, pid, *_):
        self._end(self.world.list_running(pid), signal.SIGKILL)

    def _list_at_home(self, pid):
        copies = self.world.list_copies(pid)
        return [one for one in copies if one.node.number == origin_of(pid) and one.status is None]

    def kill_ghost(self, pid, *_):
        self._end(self._list_at_home(pid), signal.SIGKILL)

    def _end(self, processes, status):
        for process in processes:
            self.statuses[process.pid].add(status)
            self.must_end.add(process.pid)
            self._ended_at[process.pid] = asyncio.get_running_loop().time()
            process.end(status)

    def signal_ghost(self, pid, *_):
        """At a closed gate, kill() does not return, so the signal has not been accepted."""
        for process in self._list_at_home(pid):
            if any(pid in gated for gated in process.node.gates.values()):
                continue
            self.accepted[pid].add(mark := next(self.world.numbers))
            process.signal(mark)

    def signal_by_ssid(self, pid, node, _):
        self._send(pid, node, signal.SIGRTMIN, self.accepted[pid].add)

    def kill_by_ssid(self, pid, node, _):
        self.statuses[pid].add(signal.SIGKILL)
        self._send(pid, node, signal.SIGKILL, lambda _: self.must_end.add(pid))

    def _make_signal(self, kind, pid, number):
        """Return a signal that the model knows by its sender's PID."""
        mark = next(self.world.numbers)
        sending = Sending(pid, 0, number, b"", dataclasses.replace(ROOT, pid=mark))
        return mark, kind(pid, sending, 0, str(mark))

    def _send(self, pid, node, number, on_accepted):
        mark, request = self._make_signal(inquiries.Signal, pid, number)

        async def send(ssid):
            if not (await ssid.table.remote_calls.ask_where(request)).error:
                on_accepted(mark)
            elif not self.world.crashes and not self.world.exits[pid]:
                assert not self.where(pid) or pid in self.must_end, "the process is not found"

        if self.world.starts:
            self._request(node, send)

    def signal_group(self, _=0, node=None, __=0, *, group=PID):
        """Without a node, nothing else happens meanwhile, and each member must get the signal."""
        mark, request = self._make_signal(inquiries.SignalGroup, group, signal.SIGRTMIN)
        running = [one for pid in self.parents for one in self.world.list_running(pid)]
        members = [one.pid for one in running if one.group == group]

        async def send(ssid):
            reply = await ssid.table.remote_calls.signal_group(request)
            if not reply.error and not self.world.crashes:
                self.accepted[group].add(mark)
            for pid in members if was_calm and not self.world.crashes else ():
                self.accepted[pid].add(mark)

        was_calm = node is None
        if self.world.starts:
            self._request(node or self.home, send)

    # -- faults ----------------------------------------------------------------------------------

    def kill_ssid(self, _, node, effects):
        if effects:
            node.fuse = effects - 1, False
        else:
            node.kill_ssid()

    def crash(self, _, node, effects):
        node.fuse = effects, True

    def cut(self, _, node, __):
        node.cut()

    def kill_intermediate_ghost(self, _, node, __):
        process = node.processes.get(PID)
        if process and node is not self.home and process.program.name == "onnode":
            self._intermediate_losses.append(asyncio.get_running_loop().time())
            process.end()

    def kill_parent_proxy(self, _, node, number):
        """Kill a stand-in, but not the parent of a body: no other process hears its stops."""
        launchers = [one for one in node.processes.values() if one.program.name == "launcher"]
        others = [one for one in launchers[1:] if set(one.children) <= set(launchers)]
        # The process may replace its own stand-in later.
        others = [one for one in others if all(child.pid != PID for child in one.children)]
        if others:
            others[number % len(others)].end()

    # -- what must hold --------------------------------------------------------------------------

    async def settle(self):
        await asyncio.sleep(SETTLE_S / 3)
        for node in self.world.nodes.values():
            node.fuse = None
        await asyncio.sleep(SETTLE_S)
        self.world.check()
        for pid in self.parents:
            self._check(pid)
        assert all(ssid.is_dead or task.done() for ssid, task in self.requests), "a request hangs"

    def _check(self, pid):
        world, running = self.world, self.world.list_running(pid)
        for one in world.list_copies(pid):
            assert not one.tracer, "a copy is held for ever"
        if not self.home.is_up:
            return
        if any(not parent.is_stopped for parent in world.list_running(self.parents[pid])):
            assert len(world.exits[pid]) == (not running), (
                f"the parent has not heard of exactly the end of {pid}"
            )
        assert not (running and pid in self.must_end), "the process has survived its end"
        allowed = set(self.statuses[pid])
        if world.crashes or (pid != PID and self._may_lose_status(pid)):
            allowed.add(signal.SIGKILL)
        if not world.starts:
            allowed.add(NOT_STARTED)
        assert set(world.exits[pid]) <= allowed, f"the parent has heard a wrong status of {pid}"
        for process in running:
            if pid == PID:
                seems_stopped = self.home.processes[PID].change == STOPPED
                assert seems_stopped == process.is_stopped, "the parent has a wrong state"
            if not process.is_stopped:
                expected = self.accepted[pid] - world.crashed_signals
                assert expected <= process.received, f"a signal is lost for {pid}"

    def _may_lose_status(self, pid):
        """Return whether docs/reference/limits/migration.md lets a child's status get lost.

        The parent's intermediate ghost must have been killed, and either an ssid has died too, or
        the child has ended before its parent's node could start to poll it.
        """
        ended = self._ended_at.get(pid, math.inf)
        return any(
            self.world.restarts or abs(ended - lost) < TAKEOVER_S
            for lost in self._intermediate_losses
        )

    async def finish(self, *, parent_first=False):
        """End the processes, and check that nothing is left of them."""
        await self.settle()
        self.resume()
        await self.settle()
        for pid in self.parents if parent_first else reversed(self.parents):
            self.exit(pid)
            await self.settle()
            self.signal_group()
            await self.settle()
        for node in self.world.nodes.values():
            if node.is_up:
                self._check_empty(node)

    def _check_empty(self, node):
        table = node.ssid.table
        records = [*table.ghosts, *table.bodies]
        records += [one for one in table.locator.parent_proxies if not one.is_for_visitors]
        left = [record.dump() for record in records]
        for name in "ghosts", "bodies", "arrivals", "departures":
            left += node.directory.glob(f"{name}/*")
        assert not left, f"a record is left on node{node.number}: {left}"
        assert not node.gates, f"a gate stays closed on node{node.number}"
        assert not any(map(table.locator.transit_of, self.parents)), "a PID is in transit for ever"
        ours = {*self.parents} if node is self.home else {*self.parents, SHELL}
        assert not ours & node.processes.keys(), f"a process is left on node{node.number}"

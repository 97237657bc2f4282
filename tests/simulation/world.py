# SPDX-License-Identifier: GPL-2.0-or-later
"""Three nodes, and their ssids, which may die after any effect."""

from __future__ import annotations

import argparse
import asyncio
import collections
import contextlib
import contextvars
import functools
import itertools
import os
import random
import signal
import tempfile
import types
from pathlib import Path

from simulation.criu import Criu, Restored, SharedObjects, UsedFiles
from simulation.kernel import HOME, PID, Kernel, Process, returns, returns_later
from simulation.launchers import Client, Launcher
from simulation.network import Ics
from ssi.common.changes import Changes
from ssi.node.cluster.state.view import Node as Member
from ssi.node.cluster.state.view import NodeState, View
from ssi.node.daemon.commands import onnode
from ssi.node.migration.criu.barrier import Barrier
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.moves import Moves
from ssi.node.process.lifecycle.orders import GhostOrder, pack_order
from ssi.node.process.wiring import ProcessTable

NODES = (1, 2, 3)

_owner = contextvars.ContextVar("ssid", default=None)


class Killed(BaseException):
    """A dead ssid has tried to do something."""


class Loop(asyncio.SelectorEventLoop):
    """An event loop whose time jumps to the next timer, and that has no threads."""

    def __init__(self):
        super().__init__()
        self._now = 0.0
        self._selector.select = self._jump

    def _jump(self, timeout_s):
        assert timeout_s is not None, "all tasks wait for ever"
        self._now += timeout_s
        return []

    def time(self):
        return self._now

    def run_in_executor(self, _, function, *args):
        future = self.create_future()
        future.set_result(function(*args))
        return future


def simulate(story, seed, *, bad_luck=0.0):
    """Run `story(world)`. `bad_luck` is the share of lost answers and of failed restores."""

    async def play(directory, null):
        world = World(seed, directory, null, bad_luck)
        try:
            await story(world)
        except Exception as error:
            lines = (" ".join(map(str, words)) for words in world.history)
            error.add_note("\n".join([f"seed {seed}:", *lines]))
            raise
        finally:
            await world.end()

    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as directory,
        Path(os.devnull).open("rb") as null,
        asyncio.Runner(loop_factory=Loop) as runner,
    ):
        runner.run(play(Path(directory), null))


class World:
    """What happens, and what parents hear of it."""

    def __init__(self, seed, directory, null, bad_luck):
        self.random, self.directory, self.null = random.Random(seed), directory, null
        self.changes, self.numbers, self._bad_luck = Changes(), itertools.count(1), bad_luck
        self.exits = collections.defaultdict(list)
        """The wait statuses that its parent has collected, for each PID."""
        self.failures, self.history, self.connections, self.landings = [], [], [], {}
        self.starts = self.crashes = 0
        self.crashed_signals = set()
        """The signals that were pending in a kernel when it crashed."""
        self.restarts = set()
        """The nodes whose ssid has died."""
        self._tasks, self._loop = {}, asyncio.get_running_loop()
        self._loop.set_task_factory(self._make_task)
        self._loop.set_exception_handler(self._on_error)
        self.view = View()
        self.nodes = {number: Node(self, number) for number in NODES}
        for node in self.nodes.values():
            node.boot()

    def log(self, node, *words):
        self.history.append((round(self._loop.time(), 4), f"node{node.number}", *words))

    def _make_task(self, loop, work, context=None):
        task = asyncio.Task(work, loop=loop, context=context)
        ssid = _owner.get() if context is None else context.get(_owner)
        self._tasks[task] = ssid
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task):
        if (ssid := self._tasks[task]) and ssid.is_dead and not task.cancelled():
            task.exception()

    def _on_error(self, _, context):
        if not isinstance(context.get("exception"), Killed):
            self.failures.append(context)

    def check(self):
        """Raise the errors that no task has taken."""
        for task in self._tasks:
            if task.done() and task._log_traceback:
                task.result()
        assert not self.failures, self.failures

    async def end(self):
        for node in self.nodes.values():
            node.is_up = False
            node.kill_ssid()
        while tasks := [task for task in self._tasks if not task.done()]:
            for task in tasks:
                task.cancel()
            await asyncio.sleep(0)

    def spawn(self, work):
        return self._loop.create_task(work, context=contextvars.Context())

    async def pause(self):
        await asyncio.sleep(self.random.choice([0, 0.001, 0.003, 0.02]) * self.random.random())

    def is_unlucky(self):
        return self.random.random() < self._bad_luck

    def list_copies(self, pid=PID):
        return [node.processes[pid] for node in self.nodes.values() if pid in node.processes]

    def list_running(self, pid=PID):
        return [process for process in self.list_copies(pid) if process.runs]

    def announce(self, node, state):
        """Change the view; each ssid hears of that after a while."""
        nodes = {**self.view.nodes, node.number: Member(state, node.directory.name, 0)}
        self.view = View(self.view.number + 1, nodes)
        for one in self.nodes.values():
            if one.ssid:
                one.ssid.spawn(one.ssid.learn(self.view))


class Node:
    """A kernel with its processes and files, which outlive ssid."""

    def __init__(self, world, number):
        self.world, self.number, self.ssid, self.changes = world, number, None, Changes()
        self.fuse = None
        """After how many more effects ssid dies, and whether the node dies with it."""
        self.faults = {}
        """What happens at each named point (base/faults.py); gets CRIU's PID."""

    def boot(self):
        self.is_up, self.processes, self.images = True, {}, {}
        self.gates = {}
        """For each migration, the PIDs for which this node's kill() waits (gates.patch)."""
        Launcher(Process(self))
        self.directory = self.world.directory / str(next(self.world.numbers))
        self.directory.mkdir()
        self.world.announce(self, NodeState.COMINGUP)
        self._start_ssid()

    def restore(self, process, move, *, comes_home=False):
        """Have a process execute `criu restore`."""
        self.world.spawn(Restored(process, move).run(comes_home=comes_home))

    def _start_ssid(self):
        self.world.log(self, "ssid starts")
        self.ssid = Ssid(self)
        with contextlib.suppress(Killed):
            self.ssid.context.run(self.ssid.start)
        self.changes.notify()
        self.world.changes.notify()

    def cut(self):
        """Break ssid's connections with other nodes."""
        for one in list(self.world.connections):
            if (one.caller is self.ssid) != (one.called is self.ssid):
                one.close()

    def kill_ssid(self):
        if not (ssid := self.ssid):
            return
        self.world.log(self, "ssid dies")
        self.cut()
        ssid.is_dead, self.ssid = True, None
        ssid.directory.unlink()
        for process in list(self.processes.values()):
            if process.tracer is ssid:
                process.detach()
        self.world.restarts.add(self.number)
        self.changes.notify()
        self.world.changes.notify()
        self.world.spawn(self._restart(self.directory))

    async def _restart(self, directory):
        await asyncio.sleep(self.world.random.choice([0.1, 0.3, 5]))
        if self.is_up and self.directory == directory:
            self._start_ssid()

    def crash(self, *, reboots=None):
        """Chance decides whether the node boots again, unless `reboots` does."""
        if self.is_up:
            self.world.log(self, "crashes")
            self.world.crashes += 1
            for process in self.processes.values():
                process.status = signal.SIGKILL
                self.world.crashed_signals.update(process.pending)
            self.is_up, self.processes = False, {}
            self.kill_ssid()
            self.world.spawn(self._fence(reboots))

    async def _fence(self, reboots):
        await asyncio.sleep(self.world.random.choice([0.01, 0.5]))
        self.world.announce(self, NodeState.DOWN)
        if reboots is None:
            reboots = self.number != HOME and self.world.random.random() < 0.7
        if reboots:
            await asyncio.sleep(2)
            self.boot()


class IoProxy:
    """The I/O proxy of processes without descriptors."""

    share_ghost = forget_ghost = close_descriptor = route = remove_route = owner = returns(0)
    wait_ready = returns_later(None)

    def __init__(self, ssid):
        self.ssid = ssid


class Ssid:
    """One run of a node's daemon.

    The tasks of a dead ssid go on, but change nothing: each model raises Killed, and the link by
    which they have reached the node's files is gone.
    """

    def __init__(self, node):
        self.node, self.world, self.is_dead = node, node.world, False
        self.boot, self._stalled = node.directory.name, None
        self.directory = self.world.directory / f"run{next(self.world.numbers)}"
        self.directory.symlink_to(node.directory)
        self.context = contextvars.Context()
        self.context.run(_owner.set, self)
        self.cluster = types.SimpleNamespace(node=node.number, on_change=[], wait_known=self._know)
        self.ics, self.barrier = Ics(self), Barrier()
        self.kernel = Kernel(self, functools.partial(Client, self))
        self._see(self.world.view)

    def start(self):
        self.table = ProcessTable(
            self.cluster, self.ics, Client(self), IoProxy(self), None, self.kernel
        )
        self.table.locator.parent_proxies.devices_shown.set()
        names = (
            "pagers",
            "obstacles",
            "files",
            "relays",
            "locks",
            "connections",
            "device",
            "shields",
        )
        parts = dict.fromkeys(names, UsedFiles(self))
        dependencies = Dependencies(
            Criu(self), self.barrier, shared_objects=SharedObjects(self), **parts
        )
        self.moves = Moves(self.table, dependencies, self.ics)
        self.world.random.shuffle(self.table.recovery.on_restart)
        for chores in self.table.recovery.chores.values():
            self.world.random.shuffle(chores)
        self.spawn(self._run())

    async def _run(self):
        await self.table.recover()
        await self.table.find_former()
        self.check()
        if self.world.view.state_of(self.node.number) is NodeState.COMINGUP:
            self.world.announce(self.node, NodeState.UP)
        await self.table.groups.run()

    async def serve_ghost(self, line, target, command):
        self.check()
        options = argparse.Namespace(node=target, pin=False, command=[command])
        try:
            await onnode.Onnode(self.cluster, self.ics, self.table, None).run(line, line, options)
        except onnode.NotStarted as error:
            line.order(pack_order(GhostOrder.STATE, value=error.exit_status << 8))

    def spawn(self, work):
        return asyncio.get_running_loop().create_task(work, context=self.context.copy())

    def call_soon(self, callback, *args):
        if not self.is_dead:
            asyncio.get_running_loop().call_soon(callback, *args, context=self.context.copy())

    # -- its death -------------------------------------------------------------------------------

    def check(self):
        if self.is_dead:
            raise Killed

    def stall(self, seconds):
        """Let all that takes a while take so long."""
        self._stalled = self.world.spawn(asyncio.sleep(seconds))

    async def pause(self):
        await self.world.pause()
        if self._stalled:
            await asyncio.shield(self._stalled)
        self.check()

    @contextlib.contextmanager
    def effect(self):
        """Do something that outlives ssid, which may die right afterwards."""
        self.check()
        yield
        if fuse := self.node.fuse:
            self.node.fuse = (fuse[0] - 1, fuse[1]) if fuse[0] else None
            if not fuse[0]:
                (self.node.crash if fuse[1] else self.node.kill_ssid)()
                raise Killed

    def hit(self, point, criu=0):
        self.check()
        if fault := self.node.faults.pop(point, None):
            self.world.log(self.node, "has a fault at", point)
            fault(criu)
            self.check()
        return bool(fault)

    # -- the cluster -----------------------------------------------------------------------------

    async def _know(self):
        return self.cluster.known

    def _see(self, view):
        self.view = view
        self.cluster.known = self.cluster.state = state = types.SimpleNamespace(view=view)
        for callback in self.cluster.on_change:
            callback(state, state)
        for call in self.ics.serving:
            if not self.knows(call.caller):
                call.drop()
        self.world.changes.notify()

    async def learn(self, view):
        await self.pause()
        if view.number > self.view.number:
            self._see(view)

    def knows(self, other):
        number = other.node.number
        return number in self.view.alive and self.view.boot_of(number) == other.boot

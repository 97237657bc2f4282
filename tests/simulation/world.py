# SPDX-License-Identifier: GPL-2.0-or-later
"""Three nodes, their ssids, and a network that delays requests and loses answers."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import contextvars
import itertools
import random
import signal
import types
from pathlib import Path

from simulation import moves
from simulation.kernel import HOME, MEMBER, PID, current
from simulation.launchers import Client, Launcher
from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import NodeLost, SsiError, TimedOut
from ssi.node.base import processes
from ssi.node.base.caller import Caller
from ssi.node.base.smallfiles import forget_file, write_line
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.view import Node as Member
from ssi.node.cluster.state.view import NodeState, View
from ssi.node.daemon.applets import onnode
from ssi.node.migration.move import departure, handover
from ssi.node.process import births, bodies, driver, foreign, ghosts, groups, standins, waking
from ssi.node.process.location import Locator
from ssi.node.process.orders import Order, pack_order

NODES = (1, 2, 3)
ROOT = Caller(PID, (0, 0, 0), (0, 0, 0), ())


class Killed(BaseException):
    """A dead ssid has tried to do something."""


class Loop(asyncio.SelectorEventLoop):
    """An event loop whose time jumps to the next timer, and that has no threads."""

    def __init__(self):
        super().__init__()
        self._now = 0.0
        self._selector.select = self._jump

    def _jump(self, timeout_s):
        self._now += timeout_s
        return []

    def time(self):
        return self._now

    def run_in_executor(self, _, function, *args):
        future = self.create_future()
        future.set_result(function(*args))
        return future


class World:
    """What happens, and what the process's parent hears of it."""

    def __init__(self, seed, directory):
        self.random, self.directory = random.Random(seed), directory
        self.changes, self.numbers = Changes(), itertools.count(1)
        self.exits, self.failures, self.tasks = [], [], []
        self.starts = self.moved = self.crashes = self.home_restarts = 0
        self.view = View()
        self.nodes = {number: Node(self, number) for number in NODES}
        for node in self.nodes.values():
            node.boot()

    @property
    def ssid(self):
        return current.get()

    def spawn(self, work, ssid=None):
        context = contextvars.Context()
        context.run(current.set, ssid)
        self.tasks.append(asyncio.get_running_loop().create_task(work, context=context))
        return self.tasks[-1]

    async def pause(self):
        await asyncio.sleep(self.random.choice([0, 0.001, 0.003, 0.02]) * self.random.random())

    def list_running(self, pid=PID):
        found = (node.processes.get(pid) for node in self.nodes.values())
        return [process for process in found if process and process.runs]

    def announce(self, number, state, boot):
        """Change the view; each ssid hears of that after a while."""
        nodes = {**self.view.nodes, number: Member(state, boot, 0)}
        self.view = View(self.view.number + 1, nodes)
        for node in self.nodes.values():
            if node.ssid:
                node.ssid.spawn(node.ssid.learn(self.view))


class Node:
    """A kernel with its processes and files, which outlive ssid."""

    def __init__(self, world, number):
        self.world, self.number, self.ssid = world, number, None
        self.fuse = None
        """After how many more effects ssid dies, and whether the node dies with it."""

    def boot(self):
        self.is_up, self.processes, self.dump, self.ready = True, {}, None, None
        self.launchers = {}
        Launcher(self)
        self.directory = self.world.directory / str(next(self.world.numbers))
        self.directory.mkdir()
        self.world.announce(self.number, NodeState.UP, self.directory.name)
        self._start_ssid()

    def has(self, pid):
        return pid in self.processes or pid in self.launchers

    def _start_ssid(self):
        self.ssid = Ssid(self)
        self.ssid.spawn(self.ssid.run())

    def tell_ssid(self, call):
        if ssid := self.ssid:
            asyncio.get_running_loop().call_soon(call, ssid, context=ssid.context)

    def kill_ssid(self):
        if self.ssid:
            self.ssid.is_dead, self.ssid = True, None
            self.world.home_restarts += self.number == HOME
            self.world.changes.notify()
            self.world.spawn(self._restart(self.directory))

    async def _restart(self, directory):
        await asyncio.sleep(self.world.random.choice([0.1, 0.3, 5]))
        if self.is_up and self.directory == directory:
            self._start_ssid()

    def crash(self):
        if self.is_up:
            self.kill_ssid()
            self.world.crashes += 1
            self.is_up = False
            for process in self.processes.values():
                process.status = signal.SIGKILL
            self.processes = {}
            self.world.spawn(self._fence())

    async def _fence(self):
        await asyncio.sleep(self.world.random.choice([0.01, 0.5]))
        self.world.announce(self.number, NodeState.DOWN, self.directory.name)
        if self.number != HOME and self.world.random.random() < 0.7:
            await asyncio.sleep(2)
            self.boot()


class Ssid:
    """One run of a node's daemon; also its cluster and its ICS."""

    def __init__(self, node):
        self.node, self.world, self.is_dead = node, node.world, False
        self.boot = node.directory.name
        self.context = contextvars.Context()
        self.context.run(current.set, self)
        self.cluster = types.SimpleNamespace(node=node.number, on_change=[], wait_known=self._know)
        self._handlers, self._handling = {}, {}
        self._see(self.world.view)
        self.rpc = Rpc(self.cluster, self)
        self.moves = None

    def spawn(self, work):
        return self.world.spawn(work, self)

    async def run(self):
        """Wire the parts as space.py does."""
        porter = types.SimpleNamespace(**dict.fromkeys(PORTER, lambda *_: 0))
        porter.wait_ready, self.porter = self.world.pause, porter
        cluster, rpc = self.cluster, self.rpc
        driver.DIRECTORY = self.node.directory
        self.stand_ins = stand_ins = standins.StandIns(rpc, Client())
        stand_ins.devices_shown.set()
        self.ghosts = ghosts.Ghosts(cluster, self, porter, rpc)
        self.bodies = bodies.Bodies(self, rpc, stand_ins, porter)
        births.Births(rpc, self.bodies, None, self)
        self.groups = groups.Groups(rpc, self, self.bodies, stand_ins)
        self.locator = Locator(cluster.node, self.ghosts, self.bodies, stand_ins, self.groups)
        self.foreign = foreign.Foreign(cluster, rpc, None, self.locator, self)
        self.launcher, self.moves = None, moves.Moves(self)
        self.world.changes.notify()
        await self.bodies.take_over(cluster)
        await self.world.pause()
        self.bodies.ready.set()
        await self.moves.take_over()
        await self.groups.run()

    async def serve_ghost(self, line, target):
        await self.world.changes.wait_for(lambda: self.moves)
        options = argparse.Namespace(node=target, pin=False)
        try:
            await onnode.Onnode(self.cluster, self, self, None)._run(line, line, options, ["true"])
        except onnode.NotStarted as error:
            with self.effect():
                line.orders.append(pack_order(Order.STATE, value=error.exit_status << 8))

    @contextlib.contextmanager
    def effect(self):
        """Do something that outlives ssid, which may die right afterwards."""
        self.check()
        yield
        self.world.changes.notify()
        if fuse := self.node.fuse:
            self.node.fuse = (fuse[0] - 1, fuse[1]) if fuse[0] else None
            if not fuse[0]:
                (self.node.crash if fuse[1] else self.node.kill_ssid)()
                raise Killed

    def check(self):
        if self.is_dead:
            raise Killed

    # -- the cluster -----------------------------------------------------------------------------

    async def _know(self):
        return self.cluster.known

    def _see(self, view):
        self.cluster.known = self.cluster.state = state = types.SimpleNamespace(view=view)
        for callback in self.cluster.on_change:
            callback(state, state)
        for handling, sender in self._handling.items():
            if not self._knows(sender):
                handling.cancel()
        self.world.changes.notify()

    async def learn(self, view):
        await self.world.pause()
        if view.number > self.cluster.known.view.number:
            self._see(view)

    def _knows(self, other):
        view, number = self.cluster.known.view, other.node.number
        return number in view.alive and view.boot_of(number) == other.boot

    # -- ICS -------------------------------------------------------------------------------------

    def serve(self, *handlers):
        self._handlers.update(handlers)

    async def _connect(self, number):
        node = self.world.nodes[number]

        def is_there():
            other = node.ssid
            return other and other.moves and self._knows(other) and other._knows(self)

        await self.world.changes.wait_for(
            lambda: self.is_dead or not self.rpc.is_alive(number) or is_there()
        )
        self.check()
        if not is_there():
            raise NodeLost(f"node{number} is not up")
        return node.ssid

    async def ask(self, number, request, *, timeout_s=None):
        return await self._ask(await self._connect(number), request, timeout_s)

    @contextlib.asynccontextmanager
    async def call(self, number, request):
        other = await self._connect(number)
        yield types.SimpleNamespace(answer=lambda: self._ask(other, request, None))

    async def _ask(self, other, request, timeout_s):
        handling = other.spawn(other._handle(self, request))
        other._handling[handling] = self
        handling.add_done_callback(lambda _: self.world.changes.notify())
        try:
            with self.effect():
                pass
            if not await self.world.changes.wait_within(
                timeout_s, lambda: handling.done() or other.is_dead or self.is_dead
            ):
                raise TimedOut("no answer")
            await self.world.pause()
            self.check()
            is_cut = other is not self and self.world.random.random() < 0.05
            if other.is_dead or handling.cancelled() or is_cut:
                raise NodeLost("the connection has broken")
            answer, error = handling.result()
            if error:
                raise error
            return answer
        finally:
            # The request may still be on its way.
            asyncio.get_running_loop().call_later(0.05, handling.cancel)

    async def _handle(self, sender, request):
        await self.world.pause()
        self.check()
        payload = wire.decode(wire.encode(request))
        call = types.SimpleNamespace(node=sender.node.number, payload=payload)
        try:
            return await self._handlers[request.KIND](call), None
        except SsiError as error:
            return None, error


PORTER = ("share_ghost", "forget_ghost", "close_descriptor", "route", "remove_route", "owner")


def _find(pid):
    ssid = current.get()
    ssid.check()
    if pid not in ssid.node.processes:
        raise ProcessLookupError(3, "no such process")
    return ssid.node.processes[pid]


def _has(pid):
    return pid in current.get().node.processes


def _effect(function):
    def call(*args, **kwargs):
        with current.get().effect():
            function(*args, **kwargs)

    return call


def _kill(pid, number, mark=0):
    process = _find(pid)
    if number == signal.SIGKILL:
        process.end(signal.SIGKILL)
    else:
        process.signal(mark)


def _wake(pid, *, quietly=True):
    if _has(pid):
        _find(pid).resume(quietly=quietly)


def _read_stat(pid):
    process = _find(pid)
    state = "t" if process.is_held else "T" if process.is_stopped else "S"
    return [state, PID - 1, PID, PID - 1, *[0] * 15, process.start_time]


async def _wait_status(pid):
    if not _has(pid):
        return 0
    process = _find(pid)
    await process.world.changes.wait_for(lambda: process.status is not None)
    return process.status


def _listen(path):
    return contextlib.nullcontext(types.SimpleNamespace(fileno=lambda: path))


def _list_foreign(self):
    return {PID} if _has(MEMBER) and self._rpc.node != HOME else set()


async def _describe(*_):
    return []


def install(monkeypatch):
    """Let the product's system calls reach the model."""
    system = types.SimpleNamespace(kill=_effect(_kill), sched_yield=lambda: None, strerror=str)
    calls = {
        "read_stat": _read_stat,
        "start_of": lambda pid: _find(pid).start_time,
        "os": system,
        "wake": _effect(_wake),
        "_is_ghost": lambda pid: _has(pid) and _find(pid).is_ghost,
        "exits": types.SimpleNamespace(wait_status=_wait_status),
        "deliver": _effect(lambda pid, number, _, __, mark: _kill(pid, number, mark)),
        "send": _effect(lambda it, **_: _kill(it.pid, it.number, it.caller.pid)),
        "list_group": lambda _: list(current.get().node.processes),
        "group_of": lambda _: PID,
        "is_ending": lambda pid: not current.get().node.has(pid),
        "Launcher": Client,
        "_listen": _listen,
        "_mounts_of": lambda _: 0,
        "write_line": _effect(write_line),
        "forget_file": _effect(forget_file),
        "any_pid": lambda *_: contextlib.nullcontext(),
        "reserve": lambda _: None,
        "flocks": types.SimpleNamespace(take_over=lambda: None),
        "parent_of": lambda _: PID - 1,
        "rewrite": types.SimpleNamespace(list_pending=lambda _: []),
        "read_status": lambda _: {},
        "parse_caller": lambda _: ROOT,
        "read_limits": lambda _: [],
        "find_for_start": lambda *_, **__: (),
        "read_total": lambda _: (),
        "read_usage": lambda _: ((), ()),
    }
    tables = bodies, driver, ghosts, groups, standins
    for module in (*tables, departure, foreign, handover, onnode, processes, waking):
        for name in calls.keys() & vars(module).keys():
            monkeypatch.setattr(module, name, calls[name])
    monkeypatch.setattr(driver, "DIRECTORY", Path())
    monkeypatch.setattr(groups.Groups, "_list_foreign", _list_foreign)
    monkeypatch.setattr(onnode.Onnode, "_describe_opened", _describe)

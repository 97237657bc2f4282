# SPDX-License-Identifier: GPL-2.0-or-later
"""Models of CRIU with its plugin (native/criu), and of ssid's calls to it (move/imaging.py)."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import os
import shutil
from typing import NamedTuple

from simulation.ghost import GhostProgram
from simulation.kernel import Process, Program, UserProgram, returns, returns_later
from simulation.launchers import Launcher
from simulation.network import Landing
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict
from ssi.node.migration.criu.clocks import ClockReadings
from ssi.node.migration.criu.criu import TransferMode
from ssi.node.migration.criu.watched import STILL_S, CriuKilled, Fate
from ssi.node.migration.memory.demand import Demand
from ssi.node.migration.move.descriptors import Sorted
from ssi.node.migration.tree.sharedobjects import Objects
from ssi.node.objects.connections.moving import NONE


class Image(NamedTuple):
    parent: int
    is_stopped: bool
    signals: frozenset[int]
    status: int | None
    """Of a zombie."""


class Plugin(Program):
    """A process of CRIU, which outlives ssid."""

    def __init__(self, process, move):
        super().__init__(process)
        self.move, self.traced = move, []
        self.kills_at_exit = False

    def close(self):
        for process in self.traced:
            if process.tracer is self:
                if self.kills_at_exit:
                    process.end()
                process.detach()

    def trace(self, processes):
        self.traced = processes
        for process in processes:
            process.tracer = self

    async def ask(self, question, number=0):
        """Ask until an ssid has answered. A process that has been killed gets a refusal."""
        await self.world.pause()
        while self.lives:
            if (ssid := self.node.ssid) and (answer := await self._ask(ssid, question, number)):
                return answer
            await asyncio.sleep(0.2 if self.lives else 0)
        return PluginAnswer(Verdict.REFUSED)

    async def _ask(self, ssid, question, number):
        async def serve():
            answer = await ssid.barrier.ask(question, number, self.move, self.process.pid)
            if answer.verdict != Verdict.PARENT_PROXY and answer.fd >= 0:
                os.close(answer.fd)
            with ssid.effect():
                self.world.log(self.node, self.move, question.name, answer.verdict.name)
                answers.append(answer)
                self.node.changes.notify()

        answers = []
        ssid.spawn(serve())
        await self.node.changes.wait_for(lambda: answers or ssid.is_dead or not self.lives)
        await self.world.pause()
        return answers[0] if answers and self.lives else None

    async def may_continue(self, question, number=0):
        return (await self.ask(question, number)).verdict == Verdict.CONTINUE


class Dumper(Plugin):
    """`criu dump`."""

    async def run(self, pid, scope):
        if await self.may_continue(Question.BEGIN) and await self._dump(pid, scope):
            await self._await_verdict()
        self.process.end(0)

    async def _dump(self, pid, scope):
        if not (first := self.node.processes.get(pid)):
            return False
        found = first.tree if scope.has_descendants else [first]
        living = [one for one in found if not one.is_reapable]
        if not first.runs or any(one.tracer for one in found):
            return False
        self.trace(living)
        if not await self.may_continue(Question.FROZEN, pid):
            return False
        self.node.images[self.move] = {
            one.pid: Image(
                one.parent.pid if one.parent else 1,
                one.is_stopped,
                frozenset({*one.received, *one.pending}),
                one.status,
            )
            for one in found
        }
        return all(one.status is None for one in living)

    async def _await_verdict(self):
        first, failure = await self.ask(Question.DUMPED), 0
        self.kills_at_exit = first.verdict == Verdict.HOLD
        for process in self.traced:
            answer = await self.ask(Question.HELD, process.pid) if self.kills_at_exit else first
            if answer.verdict == Verdict.KILL:
                process.end()
            elif answer.verdict != Verdict.GHOST:
                self.kills_at_exit = False
                return
            elif process.status is None:
                dumped = self.node.images[self.move][process.pid].signals
                process.pending = [mark for mark in process.pending if mark not in dumped]
                GhostProgram(process, int(answer.argv[1]))
            else:
                failure = -errno.ESRCH
            process.detach()
        await self.ask(Question.DONE, failure)


class Restored(Plugin):
    """`criu restore`, which becomes the process. An orphaned fork goes on as CRIU."""

    async def run(self, *, comes_home):
        await self.world.pause()
        if not self.lives or (comes_home and not await self.may_continue(Question.HOME)):
            await self._turn_back()
            return
        restorer = Plugin(Process(self.node), self.move)
        if await restorer.may_continue(Question.CRIU) and self.lives and self._fork_children():
            await self._hold(restorer)
        else:
            await self._turn_back()
        await self.world.pause()
        restorer.process.end(0)

    def _fork_children(self):
        path = self.node.directory / "arrivals" / self.move / "relatives"
        if not path.exists() or self.world.is_unlucky():
            return False
        absent = [list(map(int, line.split())) for line in path.read_text().splitlines()]
        first, *descendants = images = self.node.images[self.move]
        if first != self.process.pid:
            return False
        if self.node.processes.keys() & {*descendants, *(words[0] for words in absent)}:
            return False
        for pid, *_, node in absent:
            GhostProgram(Process(self.node, pid, self.process), node)
        for pid in descendants:
            Process(self.node, pid, self.node.processes[images[pid].parent]).status = images[
                pid
            ].status
        return True

    async def _hold(self, restorer):
        images = self.node.images[self.move]
        restorer.trace([self.node.processes[pid] for pid in images if images[pid].status is None])
        restorer.kills_at_exit = True
        for process in restorer.traced:
            UserProgram(process)
            process.received = set(images[process.pid].signals)
        verdict = (await restorer.ask(Question.READY, self.process.pid)).verdict
        if verdict == Verdict.TURN_BACK and self.process.status is None:
            again = Restored(self.process, self.move)
            self.process.detach()
            self.world.spawn(again._turn_back(was_restored=True))
        elif verdict == Verdict.CONTINUE:
            for process in restorer.traced:
                if images[process.pid].is_stopped:
                    process.stop()
                process.detach()

    async def _turn_back(self, *, was_restored=False):
        answer = await self.ask(Question.BACK, int(was_restored))
        if answer.verdict == Verdict.GHOST:
            GhostProgram(self.process, int(answer.argv[1]))
        elif answer.verdict == Verdict.PARENT_PROXY:
            Launcher(self.process, answer.fd)
        else:
            self.process.end()


class Watched:
    """A pidfd."""

    def __init__(self, ssid, pid, start_time=None):
        ssid.check()
        self._ssid, self.pid, self.ended = ssid, pid, asyncio.Event()
        self._process = process = ssid.node.processes.get(pid)
        self.close = self.ended.set
        if process and process.status is None and start_time in {None, process.start_time}:
            process.on_end.append(self.close)
        else:
            self.close()

    def dump(self):
        return self.pid, self._process.start_time if self._process else 0

    def check(self):
        if self.ended.is_set():
            raise CriuKilled

    def kill(self):
        with self._ssid.effect():
            if not self.ended.is_set():
                self._process.end()

    async def wait_end(self):
        self._ssid.check()
        async with asyncio.timeout(STILL_S):
            await self.ended.wait()


class Processes:
    """A ProcessSet whose members have no descriptors."""

    def __init__(self, ssid, first, scope):
        self._ssid, self.first, self.scope, self.opened = ssid, first, scope, {}

    def look_again(self):
        return Processes(self._ssid, self.first, self.scope)

    def list_descendants(self):
        return self._ssid.kernel.list_tree(self.first)[1:] if self.scope.has_descendants else ()

    @functools.cached_property
    def pids(self):
        known = self._ssid.node.processes
        return [self.first, *(one for one in self.list_descendants() if known[one].status is None)]


class Criu:
    """One ssid's Criu. The images are in `node.images`."""

    learn_kernel = returns_later(None)
    prepare_images = returns(ClockReadings(0, 0, 0))
    choose_mode = returns(TransferMode.BY_CRIU)
    count_own = spent = find_highest = returns(0)
    has_lost_first = has_events = is_returning = returns(False)
    read_nices = returns({})
    find_half_read = list_threads = offer_locks = returns(())
    find_shared = list_locks = list_instructions = list_watches = list_pending = returns(())
    check_instructions = check_capacity = check_threads = check_room = returns(None)
    continue_clocks = restore_unsaved = take_place = add_child_signal = returns(None)
    reap = end_takers = return_nices = returns(None)
    lifting_signal_limit = returns(contextlib.nullcontext())

    def __init__(self, ssid):
        self.ssid, self._node = ssid, ssid.node
        self.departures = ssid.directory / "departures"
        self.arrivals = ssid.directory / "arrivals"

    async def measure(self, _):
        return Demand()

    def check_right(self, pid, _):
        self.ssid.kernel.read_caller(pid)

    def look_at(self, pid, scope):
        return Processes(self.ssid, pid, scope)

    def find_lost(self, pid):
        self.ssid.kernel.read_status(pid)
        return ""

    def make_directory(self, move):
        with self.ssid.effect():
            (self.arrivals / move).mkdir(parents=True)
        return self.arrivals / move

    def remove_directory(self, directory):
        with self.ssid.effect():
            shutil.rmtree(directory, ignore_errors=True)

    def start_dump(self, move, pid, scope, *_):
        with self.ssid.effect():
            dumper = Dumper(Process(self._node), move)
            self.ssid.world.spawn(dumper.run(pid, scope))
        return self.watch(dumper.process.pid)

    def watch(self, pid, start_time=None):
        return Watched(self.ssid, pid, start_time)

    watch_again = watch

    def find_fate(self, pid, start_time):
        if self.watch(pid, start_time).ended.is_set():
            return Fate.GONE
        return Fate.GHOST if self._node.processes[pid].program.name == "onnode" else Fate.RUNS

    def was_stopped(self, pid, directory):
        return self._node.images[directory.name][pid].is_stopped

    sync_root = returns_later(None)

    def listen(self, *_):
        return Landing(self.ssid)

    async def connect(self, _own, _other, address):
        return await self.ssid.world.landings[address.port].connect(self.ssid)

    async def send_images(self, connection, directory):
        await connection.send(self._node.images[directory.name])

    async def receive_images(self, connection, directory, _):
        self._node.images[directory.name] = await connection.receive()


class UsedFiles:
    """The descriptors, locks, connections, pagers and obstacles of processes that have none."""

    sort = returns_later(Sorted())
    list_left = find = returns_later(())
    close = check = wait = stay = follow = open_ports = returns_later(None)
    refuse = settle = settle_others = give_back = returns_later(None)
    hold = expect = kill = add = remove = returns(None)
    count_missing = returns(0)
    list_of = returns(NONE)

    def __init__(self, ssid):
        self.ssid = ssid

    async def begin(self, *_, **__):
        """Takes no time: CRIU must not have its verdict at the point "arrival-ended"."""


class SharedObjects:
    """The terminals, FIFOs and servers of process trees that have none."""

    save = returns_later(Objects())
    hold_clients = returns(None)
    has_newcomer = returns_later(False)
    knows = returns(False)
    release = claim = close = returns_later(None)

    def __init__(self, ssid):
        self.ssid = ssid

    def make_copies(self, _):
        return self

    def hold_signals(self, move, pids):
        with self.ssid.effect():
            self.ssid.node.gates.setdefault(move, set()).update(pids)

    def open_gates(self, move):
        if move in self.ssid.node.gates:
            with self.ssid.effect():
                del self.ssid.node.gates[move]

    def reclaim_gates(self, moves):
        for move in self.ssid.node.gates.keys() - set(moves):
            self.open_gates(move)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Models of CRIU, and of the code around `Handover.run`: departures.py and arrivals.py."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import signal
import types

from simulation.kernel import HOME, PID, Process
from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.node.cluster.ics.ics import Request
from ssi.node.migration.criu.barrier import Verdict
from ssi.node.migration.criu.watched import Fate
from ssi.node.migration.move import dumps, messages
from ssi.node.migration.move.arrivals import ask_verdict
from ssi.node.migration.move.departure import RECORD, Departure, Plan, Stage
from ssi.node.migration.move.handover import Handover
from ssi.node.migration.move.protocol import Course
from ssi.node.process.lifecycle.body import Phase, on_drop, on_freeze
from ssi.node.process.lifecycle.ghost import Kind
from ssi.node.userland.launcher import Program


class Restore(Request[None], kind="restore"):
    move: str
    ghost: str
    home: int
    is_stopped: bool
    received: list[int]


class Nothing:
    """Connections, descriptors and relatives, of which the process has none."""

    def __init__(self, **real):
        vars(self).update(real)

    def __getattr__(self, name):
        async def wait(*_):
            return []

        return (lambda *_: False) if name in {"leave", "follow", "needs_ghost"} else wait


@dataclasses.dataclass
class Dump:
    """CRIU on the source, which outlives ssid. `decide` is called in ssid."""

    process: Process
    directory: object
    target: int
    pid = PID
    stage = dumps.Stage.DUMPED
    failure = 0

    def __post_init__(self):
        self.start_time = self.process.start_time
        self.ended = asyncio.Event()
        self.criu = self

    def dump(self):
        return 0

    @property
    def fate(self):
        return Fate.GONE

    async def hold(self):
        await self.process.world.pause()

    async def wait(self, _):
        await self.ended.wait()

    def decide(self, answer):
        with self.process.world.ssid.effect():
            self.carry_out(answer.verdict)

    def carry_out(self, verdict):
        if self.ended.is_set():
            return
        self.stage = dumps.Stage.DONE
        self.ended.set()
        if self.process.status is not None:
            self.failure = errno.ESRCH
        elif verdict == Verdict.CONTINUE:
            self.process.thaw()
        elif verdict == Verdict.KILL:
            self.process.end(signal.SIGKILL)
        else:
            self.process.become_ghost(self.target)


class Arrival:
    def __init__(self, request, source):
        self.spec, self.move, self.source = request, request.move, source
        self.body = self.settling = self.ending = None
        self.is_ready = False

    async def wait_settled(self):
        if self.settling:
            await asyncio.wait([self.settling])


class Moves:
    """One ssid's moves. `node.dump` and `node.ready` are what a restart finds."""

    def __init__(self, ssid):
        self._ssid, self._node, self._world = ssid, ssid.node, ssid.world
        self._rpc, self._locator, self._bodies = ssid.rpc, ssid.locator, ssid.bodies
        family = Nothing(rpc=ssid.rpc, locator=ssid.locator)
        self._handover = Handover(family, Nothing(), Nothing(follow=Nothing().wait))
        self._departures = {}
        self._ready = asyncio.Event()
        ssid.serve(
            Restore.answered_by(self._answer_restore),
            messages.AwaitReady.answered_by(self._answer_ready),
            messages.EndArrival.answered_by(self._answer_end),
            messages.AwaitVerdict.answered_by(self._answer_verdict),
        )

    async def take_over(self):
        node, bodies = self._node, self._bodies
        if arrival := node.ready:
            body = bodies.get(arrival.spec.ghost)
            arrival = node.ready = self._add(arrival.spec, arrival.source)
            arrival.body, arrival.is_ready = body if body and body.is_new else None, True
        elif copy := self._find_restored():
            copy.end(signal.SIGKILL)
        for body in bodies.arriving:
            if not (arrival and arrival.body is body):
                await self._drop(body)
        departure = None
        if node.dump and (node.dump.directory / RECORD).exists():
            saved = wire.decode((node.dump.directory / RECORD).read_text().partition("\n")[0])
            departure = Departure(
                node.dump, saved["target"], bodies.get(saved["body"]), saved["keeper"],
                plan=Plan(**saved["plan"]), course=wire.load(Course, saved["course"]),
            )  # fmt: skip
            self._ssid.spawn(self._carry(departure, None))
            self._departures[departure.move] = departure
        elif node.dump:
            node.dump.carry_out(Verdict.CONTINUE)
            node.dump = None
        for body in bodies:
            if not (departure and departure.body is body):
                bodies.apply(body, on_freeze, leaves=False)
        self._ready.set()

    # -- the source ------------------------------------------------------------------------------

    async def move(self, target):
        await self._ready.wait()
        await self._bodies.wait_for(lambda: not any(body.is_new for body in self._bodies))
        process, body = self._node.processes.get(PID), self._bodies.find(PID)
        is_free = process and process.runs and not self._node.dump and not self._ssid.arrivals
        if not is_free or target == self._node.number or not self._rpc.is_alive(target):
            return
        directory = self._node.directory / f"move{next(self._world.numbers)}"
        directory.mkdir()
        process.is_held = True
        self._node.dump = dump = Dump(process, directory, target)
        departure = Departure(dump, target, body, plan=Plan("" if body else Kind.GHOST))
        self._departures[departure.move] = departure
        if body:
            self._bodies.apply(body, on_freeze, leaves=True)
        request = Restore(
            departure.move, departure.ghost, body.home if body else HOME, process.is_stopped,
            [*process.received, *process.pending],
        )  # fmt: skip
        departure.save()

        async def offer(_):
            stream = types.SimpleNamespace(answer=lambda: self._ssid.ask(target, request))
            await self._handover._receive_ready(departure, stream)

        await self._carry(departure, offer)

    async def _carry(self, departure, offer):
        with contextlib.suppress(SsiError):
            await self._handover.run(departure, offer)
        with self._ssid.effect():
            departure.dump.carry_out(Verdict.CONTINUE)
            self._node.dump = None
        self._world.moved += departure.continues
        del self._departures[departure.move]
        if departure.body:
            self._bodies.apply(departure.body, on_freeze, leaves=False)
        departure.reach(Stage.LEFT if departure.continues else Stage.STAYED)
        await self._locator.notify_move(PID)

    async def _answer_verdict(self, request, _):
        await self._ready.wait()
        if departure := self._departures.get(request.move):
            await departure.wait(Stage.STAYED)
        return bool(departure and departure.continues)

    # -- the target ------------------------------------------------------------------------------

    def _add(self, request, source):
        arrival = Arrival(request, source)
        self._ssid.arrivals[request.move] = arrival
        self._ssid.spawn(self._await_verdict(arrival))
        return arrival

    async def _answer_restore(self, request, call):
        await self._ready.wait()
        if self._ssid.arrivals or (PID in self._node.processes and self._node.number != HOME):
            raise SsiError("the PID is taken")
        arrival = self._add(request, call.node)
        arrival.settling = self._ssid.spawn(self._restore(arrival))
        await asyncio.wait([arrival.settling])
        if not arrival.is_ready:
            raise SsiError("the restore has failed")

    async def _restore(self, arrival):
        self._ssid.check()
        request, ghosts, node = arrival.spec, self._locator.ghosts, self._node
        if ghost := ghosts.find(PID):
            try:
                if not request.is_stopped:
                    ghosts.resume([PID])
                await ghosts.send_home(ghost, request.move)
            except SsiError:
                return
            await self._world.changes.wait_for(
                lambda: PID not in node.processes or node.processes[PID].is_held
            )
        elif request.home == node.number:
            return
        elif self._world.random.random() < 0.5:
            arrival.body = self._bodies.expect(self._make_body(request))
            await self._bodies.run_program(arrival.body, Program([], {}, pid=PID), None, {})
        else:
            job = f"standin.{next(self._world.numbers)}"
            node.jobs[job] = PID, None
            Process(node, job=job, is_held=True)
            stand_in = types.SimpleNamespace(pid=PID, above=None, devices=HOME)
            arrival.body = self._bodies.expect_for_stand_in(self._make_body(request), stand_in, job)
        await self._world.pause()
        with self._ssid.effect():
            if copy := self._find_restored():
                copy.received = set(request.received)
                arrival.is_ready, node.ready = True, arrival

    def _find_restored(self):
        copy, dump = self._node.processes.get(PID), self._node.dump
        is_dumped = dump and dump.process is copy and not dump.ended.is_set()
        return copy if copy and copy.is_held and not is_dumped else None

    def _make_body(self, request):
        return self._bodies.make(request.ghost, request.home, Phase.ARRIVING)

    async def _answer_ready(self, request, _):
        await self._ready.wait()
        arrival = self._ssid.arrivals.get(request.move)
        if arrival:
            await arrival.wait_settled()
        return messages.Readiness(bool(arrival and arrival.is_ready and not arrival.ending))

    async def _await_verdict(self, arrival):
        await self._end(arrival, continues=await ask_verdict(self._rpc, arrival))

    async def _answer_end(self, request, _):
        await self._ready.wait()
        if arrival := self._ssid.arrivals.get(request.move):
            await self._end(arrival, continues=request.continues)

    async def _end(self, arrival, *, continues):
        await arrival.wait_settled()
        if not arrival.ending:
            ending = self._carry_out_end(arrival, continues=continues and arrival.is_ready)
            arrival.ending = self._ssid.spawn(ending)
        await asyncio.wait([arrival.ending])

    async def _carry_out_end(self, arrival, *, continues):
        if continues and arrival.body:
            self._bodies.begin(arrival.body)
        await self._world.pause()
        with self._ssid.effect():
            if copy := self._find_restored():
                if not continues:
                    copy.end(signal.SIGKILL)
                elif arrival.spec.is_stopped:
                    copy.stop()
                if continues:
                    copy.thaw()
            self._node.ready = None
        if arrival.body and not continues:
            await self._drop(arrival.body)
        del self._ssid.arrivals[arrival.spec.move]

    async def _drop(self, body):
        if body.pid:
            await self._bodies.wait_end(body)
        self._bodies.apply(body, on_drop)

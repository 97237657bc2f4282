# SPDX-License-Identifier: GPL-2.0-or-later
"""Models of CRIU, and of the code around `Handover` and `Reception`."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import signal
import types
from pathlib import Path

from simulation.kernel import HOME, PID, Process
from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.node.cluster.ics.ics import Request
from ssi.node.migration.criu.barrier import Verdict
from ssi.node.migration.criu.watched import Fate
from ssi.node.migration.move import dumps, messages
from ssi.node.migration.move.arrival import Arrival
from ssi.node.migration.move.departure import RECORD, Departure, Plan, Stage
from ssi.node.migration.move.handover import Handover
from ssi.node.migration.move.protocol import Course, TargetStep
from ssi.node.migration.move.reception import Reception
from ssi.node.process.lifecycle.body import Phase, on_drop, on_freeze, on_move_end
from ssi.node.process.lifecycle.ghost import Kind
from ssi.node.process.lifecycle.table import Cell, Entry
from ssi.node.process.standins import Place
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


class Moves:
    """One ssid's moves. `node.dump` and `node.ready` are what a restart finds."""

    def __init__(self, ssid):
        self._ssid, self._node, self._world = ssid, ssid.node, ssid.world
        self._rpc, self._locator, self._bodies = ssid.rpc, ssid.locator, ssid.bodies
        family = Nothing(rpc=ssid.rpc, locator=ssid.locator)
        self._handover = Handover(family, Nothing(), Nothing(follow=Nothing().wait))
        self._departures = {}
        self._reception = Reception(ssid.rpc, ssid, self._restore, self._end)
        self._ready, self.arrivals = self._reception.ready, self._reception.all
        ssid.serve(
            Restore.answered_by(self._answer_restore),
            messages.AwaitVerdict.answered_by(self._answer_verdict),
        )

    async def take_over(self):
        node, bodies = self._node, self._bodies
        if arrival := node.ready:
            body = bodies.get(arrival.spec.ghost)
            arrival = node.ready = Arrival(arrival.directory, arrival.source, arrival.spec)
            arrival.body = body if body and body.now.is_new else None
            arrival.step = TargetStep.AWAIT_AGAIN
            self._reception.add(arrival)
        elif copy := self._find_restored():
            copy.end(signal.SIGKILL)
        for body in bodies.arriving:
            if not (arrival and arrival.body is body):
                await self._drop(body)
        departure = None
        if node.dump and (node.dump.directory / RECORD).exists():
            saved = wire.decode((node.dump.directory / RECORD).read_text().partition("\n")[0])
            departure = Departure(
                node.dump,
                saved["target"],
                bodies.get(saved["body"]),
                saved["keeper"],
                plan=Plan(**saved["plan"]),
                course=wire.load(Course, saved["course"]),
            )
            self._ssid.spawn(self._carry(departure, None))
            self._departures[departure.move] = departure
        elif node.dump:
            node.dump.carry_out(Verdict.CONTINUE)
            node.dump = None
        for body in bodies.cells:
            if not (departure and departure.body is body):
                bodies.apply(body, on_move_end)
        self._ready.set()

    # -- the source ------------------------------------------------------------------------------

    async def move(self, target):
        await self._ready.wait()
        await self._bodies.wait_for(lambda: not any(body.is_new for body in self._bodies))
        process, body = self._node.processes.get(PID), self._bodies.find(PID)
        is_free = process and process.runs and not self._node.dump and not self.arrivals
        if not is_free or target == self._node.number or not self._rpc.is_alive(target):
            return
        directory = self._node.directory / f"move{next(self._world.numbers)}"
        directory.mkdir()
        process.is_held = True
        self._node.dump = dump = Dump(process, directory, target)
        departure = Departure(dump, target, body, plan=Plan("" if body else Kind.GHOST))
        self._departures[departure.move] = departure
        if body:
            self._bodies.apply(body, on_freeze)
        request = Restore(
            departure.move,
            departure.ghost,
            body.now.home if body else HOME,
            process.is_stopped,
            [*process.received, *process.pending],
        )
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
            self._bodies.apply(departure.body, on_move_end)
        departure.reach(Stage.LEFT if departure.continues else Stage.STAYED)
        await self._locator.notify_move(PID)

    async def _answer_verdict(self, request, _):
        await self._ready.wait()
        if departure := self._departures.get(request.move):
            await departure.wait(Stage.STAYED)
        return bool(departure and departure.continues)

    # -- the target ------------------------------------------------------------------------------

    async def _answer_restore(self, request, call):
        await self._ready.wait()
        if self.arrivals or (PID in self._node.processes and self._node.number != HOME):
            raise SsiError("the PID is taken")
        arrival = Arrival(Path(request.move), call.node, request)
        self._reception.add(arrival)
        await arrival.wait_settled()
        if arrival.failure:
            raise arrival.failure

    async def _restore(self, arrival):
        self._ssid.check()
        request, ghosts, node = arrival.spec, self._locator.ghosts, self._node
        if ghost := ghosts.find(PID):
            if not request.is_stopped:
                ghosts.resume([PID])
            await ghosts.send_home(ghost, request.move)
            await self._world.changes.wait_for(
                lambda: PID not in node.processes or node.processes[PID].is_held
            )
        elif request.home == node.number:
            raise SsiError("its ghost has been killed")
        else:
            await self._start_criu(arrival)
        await self._world.pause()
        with self._ssid.effect():
            if (copy := self._find_restored()) is None:
                raise SsiError("the restore has failed")
            copy.received = set(request.received)
            node.ready = arrival

    async def _start_criu(self, arrival):
        """In half of the moves a child has come before the process, which so has a stand-in."""
        stand_ins, bodies, child = self._locator.stand_ins, self._bodies, Cell(Entry("child"))
        if self._world.random.random() < 0.5:
            await stand_ins.use(child, Place(PID - 1, 0, HOME, [PID, PID - 1]))
            stand_ins.note_start(child)
        is_free = await stand_ins.make_room(PID)
        stand_ins.leave(child)
        body = bodies.make(arrival.spec.ghost, arrival.spec.home, Phase.ARRIVING)
        if is_free:
            arrival.body = body = bodies.expect(body)
            await bodies.place(body, [PID - 1], PID - 1, 0, leads=False)
            await bodies.run_program(body, Program(["criu"], {}, pid=PID), {})
        else:
            stand_in = await stand_ins.prepare(PID, PID, PID - 1)
            client = stand_ins.client_of(PID)
            arrival.body = bodies.expect_for_stand_in(body, stand_in)
            client.become()

    def _find_restored(self):
        copy, dump = self._node.processes.get(PID), self._node.dump
        is_dumped = dump and dump.process is copy and not dump.ended.is_set()
        return copy if copy and copy.is_held and not is_dumped else None

    async def _end(self, arrival):
        continues = arrival.continues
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

    async def _drop(self, body):
        if body.now.pid:
            if stand_in := self._node.launchers.get(body.now.pid):
                stand_in.end()
            await self._bodies.wait_end(body)
        self._bodies.apply(body, on_drop)

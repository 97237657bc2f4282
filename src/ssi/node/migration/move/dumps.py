# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs `criu dump`, which keeps the dumped processes frozen until ssid has decided their fate."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import os
import socket
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

from ssi.node.base.smallfiles import on_failure
from ssi.node.base.waiting import wait_until
from ssi.node.migration.criu import criu
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict
from ssi.node.migration.criu.criu import CannotMove, Changed, TransferMode
from ssi.node.migration.criu.watched import CriuKilled, Fate, Watched, wait_first
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.imaging import Criu
from ssi.node.migration.move.stages import Progress
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.table.kernel import LocalKernel

DONE = "done"
"""A file among the images that shows that CRIU has carried out the decision."""

TRACED_S = 5.0

STAYS = PluginAnswer(Verdict.CONTINUE)
"""The answer to CRIU for a process that resumes on this node."""


class DumpStage(enum.IntEnum):
    """The progress of a dump."""

    RUNS = enum.auto()
    """CRIU is loaded, and waits for a connection for the images."""
    BEGUN = enum.auto()
    """The connection exists."""
    DUMPED = enum.auto()
    """The images are written, and the process is frozen."""
    HOLDS = enum.auto()
    """ssid tells CRIU to make the process die if CRIU is killed."""
    HELD = enum.auto()
    """CRIU has confirmed that the process dies with CRIU."""
    DECIDED = enum.auto()
    """ssid gives CRIU the decision on the process."""
    DONE = enum.auto()
    """CRIU has carried out the decision, or has failed to."""


@dataclasses.dataclass(slots=True, eq=False)
class Dump(Progress):
    """One run of `criu dump`. The first decision on the processes is final."""

    _kernel: LocalKernel
    _criu: Criu
    pid: int
    scope: Scope
    start_time: int
    """The process's start time."""
    directory: Path
    """The directory of the images."""
    criu: Watched
    """CRIU, from its start."""
    mode: TransferMode = TransferMode.BY_CRIU
    """How the memory of the process is transferred."""
    stage: enum.IntEnum = dataclasses.field(default=DumpStage.RUNS, kw_only=True)
    line: socket.socket | None = None
    """The connection for the images."""
    prepare: Callable[[], Awaitable[None]] | None = None
    """Called when the process is frozen, before CRIU reads anything; raises CannotMove."""
    refusal: CannotMove | None = None
    answer: PluginAnswer = STAYS
    """The decision on the process, for CRIU."""
    answers: Mapping[int, PluginAnswer] = dataclasses.field(default_factory=dict)
    """The decisions that differ from `answer`, by PID. CRIU asks for each frozen process."""
    failure: int = 0
    """The errno of CRIU's last failure."""
    nices: dict[int, int] = dataclasses.field(default_factory=dict)
    """The threads' own nice values, before CRIU lends its priority (native/criu/priorities.h)."""

    @property
    def fate(self) -> Fate:
        """The state of the process after CRIU has released it."""
        return self._criu.find_fate(self.pid, self.start_time)

    @property
    def is_decided(self) -> bool:
        return self.stage >= DumpStage.DECIDED

    def look(self) -> ProcessSet:
        """Return a new inspection of the dumped processes."""
        return self._criu.look_at(self.pid, self.scope)

    def begin(self, connection: socket.socket) -> None:
        """Let CRIU begin the dump and send the memory through `connection`."""
        self.line = connection
        self.reach(DumpStage.BEGUN)

    async def wait_dumped(self, refused: asyncio.Future[Any] | None = None) -> None:
        """Wait until the images are written; raises CannotMove, or the error of `refused`."""
        events: list[Awaitable[object]] = [self.criu.ended.wait(), self.wait(DumpStage.DUMPED)]
        if refused:
            events.append(asyncio.shield(refused))
        progress = await wait_first(events, lambda: self._criu.spent(self.criu.pid))
        if refused and not refused.cancel():
            await refused
        if not progress:
            raise CannotMove("CRIU makes no progress")
        if self.stage < DumpStage.DUMPED:
            # A starting CRIU has a child that sleeps for ever if CRIU is killed just then.
            await asyncio.to_thread(self._criu.end_takers, self.directory.name)
            raise self.refusal or criu.read_failure(self.directory)
        if self.failure:
            raise CannotMove(f"its memory cannot be sent: {os.strerror(self.failure)}")

    async def hold(self) -> None:
        """Make the process die if CRIU is killed from now on; raises CannotMove."""
        self.reach(DumpStage.HOLDS)
        await wait_first([self.wait(DumpStage.HELD), self.criu.ended.wait()])
        if self.stage < DumpStage.HELD and self.fate != Fate.GONE:
            raise CriuKilled

    def decide(
        self, answer: PluginAnswer, answers: Mapping[int, PluginAnswer] | None = None
    ) -> None:
        """Give CRIU this decision, unless it already has one."""
        if self.stage < DumpStage.DECIDED:
            self.answer, self.answers = answer, answers or {}
            self.reach(DumpStage.DECIDED)

    async def on_question(self, question: Question, number: int) -> PluginAnswer:
        if question == Question.BEGIN:
            await self.wait(DumpStage.BEGUN)
            # ssid may have decided that the process stays before there was a connection.
            if self.line is None:
                return PluginAnswer(Verdict.KILL)
            return PluginAnswer(Verdict.CONTINUE, os.dup(self.line.fileno()))
        if question == Question.DUMPED:
            self.failure = max(-number, 0)
            self.reach(DumpStage.DUMPED)
            await self.wait(DumpStage.HOLDS)
            return self.answer if self.stage >= DumpStage.DECIDED else PluginAnswer(Verdict.HOLD)
        if question == Question.HELD:
            self.reach(DumpStage.HELD)
            await self.wait(DumpStage.DECIDED)
            return self.answers.get(number, self.answer)
        if question == Question.DONE and self._kernel.hit("departure-followed", self.criu.pid):
            return PluginAnswer(Verdict.CONTINUE)
        if question == Question.DONE and self.stage < DumpStage.DONE:
            if number == 0:
                (self.directory / DONE).touch()
            self.failure = -number
            self.reach(DumpStage.DONE)
        return (
            await self._prepare() if question == Question.FROZEN else PluginAnswer(Verdict.CONTINUE)
        )

    async def _prepare(self) -> PluginAnswer:
        try:
            for pid in self.look().pids:
                self.nices |= self._criu.read_nices(pid)
            if self.prepare:
                await self.prepare()
        except CannotMove as error:
            self.refusal = error
        except OSError as error:
            self.refusal = Changed(f"the process could not be inspected: {error}")
        return PluginAnswer(Verdict.REFUSED if self.refusal else Verdict.CONTINUE)


class Dumps:
    """Starts and finishes this node's dumps, for migrations and for checkpoints."""

    def __init__(self, kernel: LocalKernel, dependencies: Dependencies) -> None:
        self._kernel = kernel
        self._criu = dependencies.criu
        self._barrier = dependencies.barrier
        self._pagers = dependencies.pagers
        self._shields = dependencies.shields

    async def make_ready(self, processes: ProcessSet) -> None:
        """Wait for the processes' missing pages and for an earlier CRIU; raises CannotMove."""
        pid, *descendants = processes.pids
        await self._pagers.wait(pid)
        # The CRIU of an earlier ssid may just be giving up its dump.
        await wait_until(
            lambda: self._kernel.read_status(pid)["TracerPid"] == ["0"], timeout_s=TRACED_S
        )
        await self._criu.learn_kernel()
        for descendant in descendants:
            with contextlib.suppress(ProcessLookupError):  # it has exited meanwhile
                await self._pagers.wait(descendant)

    def load(self, processes: ProcessSet, mode: TransferMode = TransferMode.BY_CRIU) -> Dump:
        """Start CRIU, which waits before it touches the process; raises ProcessLookupError."""
        pid, scope = processes.first, processes.scope
        start_time = self._kernel.find_start(pid)
        if not start_time and self._kernel.is_ending(pid):  # PID 1 may begin in the first tick
            raise ProcessLookupError(pid)
        move = self._kernel.make_id()
        directory = self._criu.departures / move
        directory.mkdir(mode=0o700, parents=True)
        with on_failure(lambda: self._criu.remove_directory(directory)):
            dumper = self._criu.start_dump(move, pid, scope, directory, mode)
        dump = Dump(self._kernel, self._criu, pid, scope, start_time, directory, dumper, mode)
        self._add(dump)
        return dump

    def resume(
        self, pid: int, scope: Scope, start_time: int, directory: Path, dumper: tuple[int, int]
    ) -> Dump:
        """Return a dump that an earlier ssid has begun; `dumper` is CRIU's PID and start time."""
        watched = self._criu.watch_again(*dumper)
        dump = Dump(self._kernel, self._criu, pid, scope, start_time, directory, watched)
        if (directory / DONE).exists():
            dump.reach(DumpStage.DONE)
        self._add(dump)
        return dump

    def _add(self, dump: Dump) -> None:
        """Answer the requests of CRIU's plugin about a dump."""

        async def on_question(question: Question, number: int, _: int) -> PluginAnswer:
            if question == Question.DUMPED and number > 0 and dump.stage < DumpStage.DUMPED:
                self._pagers.add_memory_holder(number)
            return await dump.on_question(question, number)

        self._barrier.moves[dump.directory.name] = on_question
        if not dump.criu.ended.is_set():
            self._shields.add(dump.directory.name, dump.criu.pid)

    async def end(self, dump: Dump) -> None:
        """Wait for CRIU to exit, and let the process resume if nothing else was decided."""
        dump.decide(STAYS)
        await dump.criu.wait_end()
        self._criu.reap(dump.criu.pid)
        self._shields.remove(dump.directory.name)
        if dump.fate != Fate.GONE:
            self._criu.return_nices(dump.nices)
        del self._barrier.moves[dump.directory.name]
        self._criu.remove_directory(dump.directory)

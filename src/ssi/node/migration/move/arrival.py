# SPDX-License-Identifier: GPL-2.0-or-later
"""The target's state of one migration, and its record for the next ssid. arrivals.py acts on it."""

from __future__ import annotations

import dataclasses
import enum
import json
import logging
from collections.abc import Awaitable, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.node.base.smallfiles import read_line
from ssi.node.migration.criu import criu
from ssi.node.migration.criu.watched import Watched, wait_first
from ssi.node.migration.files.locks import Lock, Locks, find_waiting, list_takers
from ssi.node.migration.move.imaging import Criu
from ssi.node.migration.move.predecessor import Predecessor
from ssi.node.migration.move.protocol import TargetOutcome, TargetStep
from ssi.node.migration.move.spec import RemoteFile, Spec
from ssi.node.migration.move.stages import Progress
from ssi.node.migration.tree.sharedobjects import Copies
from ssi.node.process.files.processset import Scope
from ssi.node.process.lifecycle.body import Body, BodyPhase
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.table.bodies import Bodies
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.userland.launcher import Program

logger = logging.getLogger(__name__)

CANCELLED = "the migration was cancelled, and the process stays on its node"

RECORD = "record"
GIVEN_UP = "given-up"
"""A file next to the images that contains the PID and the source node.

It shows that the ghost or parent proxy has been given up for the arriving process.
"""


class ArrivalStage(enum.IntEnum):
    """The progress of a restore on the target."""

    COMES = enum.auto()
    """CRIU is restoring the process."""
    READY = enum.auto()
    """The process is restored and frozen."""
    FAILED = enum.auto()
    """CRIU has exited."""
    REFUSED = enum.auto()
    """The process resumes on the source, and the restore is to be undone."""
    BACK = enum.auto()
    """The restore has failed, and the process is about to become its ghost or proxy again."""
    CONTINUES = enum.auto()
    """ssid tells CRIU to let the process run."""
    ENDS = enum.auto()
    """ssid tells CRIU to kill the process."""


@dataclasses.dataclass(slots=True, eq=False)
class Newcomer:
    """One process of an arrival."""

    spec: Spec
    body: Cell[Body] | None = None
    """None for a process that returns to its home node."""

    def make_body(self, bodies: Bodies) -> Body:
        """Return a new record of the process."""
        spec = self.spec
        new = bodies.make(spec.ghost, spec.home, BodyPhase.ARRIVING)
        return dataclasses.replace(
            new,
            boot=spec.boot,
            tty=spec.tty,
            pinned=spec.pinned,
            held=spec.held,
            devices=spec.devices,
            ghost_pid=spec.ghost_pid,
        )


@dataclasses.dataclass(slots=True, eq=False)
class Arrival(Progress):
    """An arriving process and the descendants that come with it. They share one decision."""

    _criu: Criu
    directory: Path
    source: int
    """The node that the process leaves."""
    members: Sequence[Newcomer]
    """The processes, with parents before their children."""
    scope: Scope
    stage: enum.IntEnum = dataclasses.field(default=ArrivalStage.COMES, kw_only=True)
    lazy: bool = False
    """Whether a pager fetches the memory of the process."""
    copies: Copies | None = None
    predecessor: Predecessor | None = None
    ended: list[Predecessor] = dataclasses.field(default_factory=list)
    """The descendants' ghosts that had descriptors in use."""
    given_up: bool = False
    """Whether the ghost or parent proxy has been given up for the process."""
    restorer: Watched | None = None
    """CRIU, after CRIU has forked away from the process."""
    takers: list[Watched] = dataclasses.field(default_factory=list)
    """The helpers that wait for the locks of the process."""
    step: TargetStep = TargetStep.RESTORE
    verdict: TargetOutcome | None = None
    """The source's first decision on the migration."""
    failure: Exception | None = None
    """Why the restore has failed."""
    is_ready: bool = False
    """Whether the record says that the process is restored, and waits for the decision."""

    @property
    def move(self) -> str:
        """The ID of the migration."""
        return self.directory.name

    @property
    def first(self) -> Newcomer:
        """The member that CRIU becomes and that forks the others. `spec` and `pid` refer to it."""
        return self.members[0]

    @property
    def spec(self) -> Spec:
        return self.first.spec

    @property
    def pid(self) -> int:
        return self.spec.pid

    @property
    def descendants(self) -> Sequence[Newcomer]:
        return self.members[1:]

    @property
    def pids(self) -> list[int]:
        return [member.spec.pid for member in self.members]

    @property
    def bodies(self) -> list[Cell[Body]]:
        return [member.body for member in self.members if member.body]

    @property
    def files(self) -> list[RemoteFile]:
        return [file for member in self.members for file in member.spec.files]

    @property
    def locks(self) -> list[Lock]:
        return [lock for member in self.members for lock in member.spec.locks]

    @property
    def ghosts(self) -> list[Predecessor]:
        """The ghosts that the members replace, and that a failure brings back."""
        return [one for one in (self.predecessor, *self.ended) if one and one.ghost]

    @property
    def continues(self) -> bool:
        return self.step is TargetStep.CONTINUE

    def find_kept(self, file: RemoteFile) -> int | None:
        """Return ssid's duplicate of a file that a member's ghost has kept on this node."""
        return next((one.kept[file.fd] for one in self.ghosts if one.has(file)), None)

    def enter(self, step: TargetStep) -> None:
        self.step = step
        self._changes.notify()

    def on_verdict(self, verdict: TargetOutcome) -> None:
        """Record the source's decision. A refusal also aborts a restore."""
        self.verdict = self.verdict or verdict
        if self.step is TargetStep.RESTORE and verdict is not TargetOutcome.NOBODY:
            self.reach(ArrivalStage.REFUSED)
        self._changes.notify()

    async def wait_verdict(self) -> TargetOutcome:
        while self.verdict is None:
            await self._changes.wait()
        return self.verdict

    async def wait_settled(self) -> None:
        """Wait until the process is restored and recorded, or a failed restore is cleaned up."""
        await self._changes.wait_for(lambda: self.step is not TargetStep.RESTORE)
        if self.failure:
            await self.wait_over()

    async def wait_over(self) -> None:
        await self._changes.wait_for(lambda: self.step is TargetStep.OVER)

    @property
    def program(self) -> Program:
        return criu.restore(self.directory, self.pid, self.scope, lazy=self.lazy)

    @property
    def criu_pid(self) -> int:
        """CRIU's PID; 0 until CRIU has forked away from the process."""
        return self.restorer.pid if self.restorer else 0

    def give_up(self) -> None:
        """Record that the ghost or parent proxy is about to be given up."""
        (self.directory / GIVEN_UP).write_text(f"{self.pid} {self.source}")
        self.given_up = True

    def take_back(self) -> None:
        """Record that the restore has failed, and the process is its ghost or proxy again."""
        self.given_up = False
        (self.directory / GIVEN_UP).unlink(missing_ok=True)
        self.reach(ArrivalStage.BACK)

    async def wait_ready(self, end: Awaitable[object], locks: Locks) -> None:
        """Wait until the process is restored and frozen, or raise CannotMove with the reason.

        `end` completes when the task that CRIU turns into the process has exited.
        """
        words = [end, self.wait(ArrivalStage.READY)]
        still = await wait_first(words, lambda: self._criu.spent(*self.pids, self.criu_pid))
        if self.stage == ArrivalStage.READY:
            if self.takers:
                await locks.wait_queued(self.takers)
            await locks.check(self.locks, {taker.pid for taker in self.takers})
        elif self.stage == ArrivalStage.REFUSED:
            raise criu.CannotMove(CANCELLED)
        elif still:
            raise criu.read_failure(self.directory)
        else:
            raise criu.CannotMove("CRIU makes no progress")

    @classmethod
    def find(cls, calls: Criu, directory: Path) -> Arrival | None:
        """Return the arrival that an earlier ssid has saved, without its bodies."""
        try:
            saved = json.loads(read_line(directory / RECORD))
        except (OSError, ValueError):
            return None
        members = [Newcomer(wire.load(Spec, one)) for one in saved["specs"]]
        arrival = cls(calls, directory, saved["source"], members, Scope(saved["scope"]))
        arrival.is_ready = saved["is_ready"]
        if arrival.is_ready:
            arrival.step = TargetStep.AWAIT_AGAIN
        else:
            arrival.step, arrival.failure = TargetStep.KILL, criu.CannotMove("ssid has restarted")
            arrival.reach(ArrivalStage.REFUSED)
        if saved["predecessor"]:
            arrival.predecessor = Predecessor.load(saved["predecessor"])
        arrival.ended = [Predecessor.load(one) for one in saved["ended"]]
        arrival.given_up = (directory / GIVEN_UP).exists()
        if saved["criu"]:
            arrival.restorer = calls.watch_again(*saved["criu"])
        if arrival.locks:
            waiting = {pid for pid, _ in find_waiting()}
            arrival.takers = [
                calls.watch(pid) for pid in list_takers(directory.name) if pid in waiting
            ]
        return arrival

    def save(self, kernel: LocalKernel, *, is_ready: bool) -> None:
        """Record the arrival for the next ssid, which undoes it unless the process is ready."""
        self.is_ready = is_ready
        predecessor = self.predecessor
        specs = [member.spec for member in self.members]
        saved = {
            "source": self.source,
            "specs": specs,
            "criu": self.restorer,
            "scope": self.scope,
            "is_ready": is_ready,
            "predecessor": predecessor.dump() if predecessor and predecessor.ghost else None,
            "ended": [one.dump() for one in self.ended],
        }
        kernel.write_line(self.directory / RECORD, wire.encode(saved))

    async def has_locks(self) -> bool:
        """Wait until all lock helpers have exited; return whether each member has its locks."""
        if not self.locks:
            return True
        for taker in self.takers:
            await taker.ended.wait()
        lacks = []
        for spec in (member.spec for member in self.members):
            has = {(lock.kind, lock.inode) for lock in self._criu.list_locks(spec.pid)}
            lacks += [(spec.pid, one) for one in spec.locks if (one.kind, one.inode) not in has]
        for pid, lock in lacks:
            logger.error("process %d is killed, because it has lost its lock on %s", pid, lock.path)
        return not lacks

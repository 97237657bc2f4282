# SPDX-License-Identifier: GPL-2.0-or-later
"""One process on its way here: what this daemon knows of it, and what the next one must know."""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import json
import logging
import os
from collections.abc import Awaitable
from pathlib import Path

from ssi.common import wire
from ssi.node.launcher import Program
from ssi.node.migration import criu
from ssi.node.migration.course import Course
from ssi.node.migration.holder import Holder, spent, wait_first
from ssi.node.migration.locks import Locks, find_waiting, list_locks, list_takers
from ssi.node.migration.wishes import File, Wishes
from ssi.node.process.body import Body
from ssi.node.process.ghost import Ghost
from ssi.node.process.standins import StandIn
from ssi.node.smallfiles import read_text, write_bytes

logger = logging.getLogger(__name__)

RECORD = "record"
GIVEN_UP = "given-up"
"""Beside the images, from when what has stood for the process is given up for it."""


class Stage(enum.IntEnum):
    COMES = enum.auto()
    """It is restored meanwhile."""
    READY = enum.auto()
    """It is, and held."""
    FAILED = enum.auto()
    """CRIU has ended."""
    REFUSED = enum.auto()
    """It goes on where it comes from."""
    BACK = enum.auto()
    """It is not restored, and about to be again what has stood for it."""
    GOES_ON = enum.auto()
    """CRIU is told to let it."""
    ENDS = enum.auto()
    """CRIU is told that it does not."""


@dataclasses.dataclass(slots=True, eq=False)
class Stood:
    """What has stood for a process here, and is to become it: one of the first two."""

    ghost: Ghost | None = None
    """A ghost, a remnant or a placeholder, as it was; and is again, if it cannot be restored."""
    stand_in: StandIn | None = None
    kept: dict[int, int] = dataclasses.field(default_factory=dict)
    """Duplicates of the ghost's descriptors."""

    def has(self, file: File) -> bool:
        """Tell whether there is a duplicate of what a descriptor leads to."""
        return self.ghost is not None and file.is_of(self.ghost) and file.fd in self.kept

    def close(self) -> None:
        for fd in self.kept.values():
            os.close(fd)
        self.kept.clear()


@dataclasses.dataclass(slots=True, eq=False)
class Arrival(Course):
    """One process on its way here."""

    folder: Path
    source: int
    """The node that it comes from."""
    wishes: Wishes
    stage: enum.IntEnum = dataclasses.field(default=Stage.COMES, kw_only=True)
    lazy: bool = False
    """A pager brings its memory."""
    body: Body | None = None
    """None for one that comes home."""
    stood: Stood | None = None
    given_up: bool = False
    """What has stood for it there is none any more."""
    restorer: Holder | None = None
    """CRIU, when it is no more the process itself."""
    takers: list[Holder] = dataclasses.field(default_factory=list)
    """Who waits for what it has locked."""
    settling: asyncio.Task[None] | None = None
    """Has it ready and written down, or ends it."""
    ending: asyncio.Task[None] | None = None
    """Lets it go on, or not."""

    @property
    def move(self) -> str:
        """What its move is called."""
        return self.folder.name

    @property
    def pid(self) -> int:
        return self.wishes.pid

    @property
    def program(self) -> Program:
        return criu.restore(self.move, self.pid, lazy=self.lazy)

    @property
    def criu_pid(self) -> int:
        """CRIU's PID, 0 as long as it is the process itself."""
        return self.restorer.pid if self.restorer else 0

    def give_up(self) -> None:
        """Have it known that what stands for the process is about to be none any more."""
        (self.folder / GIVEN_UP).touch()
        self.given_up = True

    def take_back(self) -> None:
        """Have the process be its ghost again, or its stand-in: it is not restored."""
        self.given_up = False
        (self.folder / GIVEN_UP).unlink(missing_ok=True)
        self.reach(Stage.BACK)

    async def wait_ready(self, end: Awaitable[object], locks: Locks) -> None:
        """Wait until it is held, or raise CannotMove with the reason why it has ended.

        `end` tells that what becomes the process has ended.
        """
        words = [end, self.wait(Stage.READY)]
        still = await wait_first(words, lambda: spent(self.pid, self.criu_pid))
        if self.stage == Stage.READY:
            if self.takers:
                await locks.wait_queued(self.takers)
            await locks.check(self.wishes.locks, {taker.pid for taker in self.takers})
        elif self.stage == Stage.REFUSED:
            raise criu.CannotMove("it goes on where it was")
        else:
            raise criu.CannotMove(criu.read_errors(self.folder) if still else "CRIU does nothing")

    async def wait_settled(self) -> None:
        """Wait until it is ready, and that is written down; or it will never be."""
        if self.settling:
            await asyncio.wait([self.settling])

    @classmethod
    def find(cls, folder: Path) -> Arrival | None:
        """Return what a daemon before this one has saved; not its body."""
        try:
            saved = json.loads(read_text(folder / RECORD))
        except (OSError, ValueError):
            return None
        arrival = cls(folder, saved["source"], wire.get(saved, "wishes", Wishes))
        if saved["criu"]:
            arrival.restorer = Holder.find(*saved["criu"])
        if arrival.wishes.locks:
            waiting = {pid for pid, _, _ in find_waiting()}
            arrival.takers = [Holder(pid) for pid in list_takers(folder.name) if pid in waiting]
        return arrival

    def save(self) -> None:
        """Have the next daemon know it: it is ready."""
        saved = {"source": self.source, "wishes": self.wishes, "criu": self.restorer}
        write_bytes(self.folder / RECORD, wire.encode(saved))

    @property
    def is_saved(self) -> bool:
        return (self.folder / RECORD).exists()

    async def has_locks(self) -> bool:
        """Wait until nobody waits for its locks; tell whether it has them."""
        if not self.wishes.locks:
            return True
        for taker in self.takers:
            await taker.ended.wait()
        has = {(lock.kind, lock.inode) for lock in list_locks(self.pid)}
        lacks = [lock for lock in self.wishes.locks if (lock.kind, lock.inode) not in has]
        for lock in lacks:
            logger.error("process %d is killed: it has lost its lock of %s", self.pid, lock.path)
        return not lacks

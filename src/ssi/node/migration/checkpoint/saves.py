# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes that are saved: copied while they are held, and then going on as before.

The node of the process makes a dump, as for a move. The images go to the caller's node, and from
there to the `checkpoint` command, which alone writes the file.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import functools
import os
import platform
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import Busy, ProtocolError
from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Caller, Pid, read_caller
from ssi.node.base.processes import read_status
from ssi.node.base.smallfiles import read_bytes, write_bytes
from ssi.node.cluster.ics import landing
from ssi.node.cluster.ics.ics import Ics, Request, Stream
from ssi.node.cluster.ics.server import Call
from ssi.node.migration.checkpoint.losses import find_losses, is_terminal
from ssi.node.migration.checkpoint.saved import SavedProcess
from ssi.node.migration.criu import rewrite
from ssi.node.migration.criu.barrier import PluginAnswer, Verdict
from ssi.node.migration.criu.cpu import read_cpu
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.files import unlinked
from ssi.node.migration.files.belongings import Belongings
from ssi.node.migration.memory import capacity, transfer
from ssi.node.migration.memory.pagers import count_pages
from ssi.node.migration.move.dumps import STAYS, Dump, Dumps
from ssi.node.migration.obstacles.obstacles import (
    LOOK_AGAIN_S,
    LOOKS,
    ListObstacles,
    Obstacles,
    ask_about,
)
from ssi.node.process import positions
from ssi.node.process.foreign import Foreign
from ssi.node.process.inquiries import Locate, Reply
from ssi.node.process.location import Locator

ANSWER_S = 600.0
"""The time for the caller to get the file onto the disk, if the process waits for the file."""

_ABOUT = "about.img"
"""The description of the process, which its node sends with the images."""

_CAPABILITIES = ("CapInh", "CapPrm", "CapEff", "CapAmb")


def check_owner(pid: int, caller: Caller) -> None:
    """Raise CannotMove unless `caller` may read the memory of a process, as for ptrace(2).

    The right to signal is not enough: a program with its owner's rights may hold secrets.
    """
    if not caller.uids[1]:
        return
    target, fields = read_caller(pid), read_status(pid)
    users, groups = {*target.uids, int(fields["Uid"][3])}, {*target.gids, int(fields["Gid"][3])}
    if caller.uids[0] not in users:
        raise CannotMove("the process is not yours", number=errno.EPERM)
    owner = Path(f"/proc/{pid}").stat().st_uid
    if users | {owner} != {caller.uids[0]} or groups != {caller.gids[0]} or has_rights(fields):
        raise CannotMove("the process has rights that you have not", number=errno.EPERM)


def has_rights(fields: dict[str, list[str]]) -> bool:
    """Return whether a process has capabilities, by its status."""
    return any(int(fields[name][0], 16) for name in _CAPABILITIES)


class ListSaveObstacles(ListObstacles, kind="save-obstacles"):
    pass


class Save(Request[None], kind="save"):
    """Dump a process. The parts, in turn: Size, the landing's Address, and FileWritten."""

    pid: Pid
    caller: Caller
    hold: bool


class Size(Record):
    pages: Natural


class FileWritten(Record):
    """The file is written."""

    kill: bool


@dataclasses.dataclass(slots=True)
class Taken:
    """A process whose description and images have arrived here, ready to be written."""

    saved: SavedProcess
    directory: Path
    stream: Stream[None]

    async def end(self, *, kill: bool) -> None:
        """Kill or release a held process after the file is written; raises SsiError."""
        await self.stream.send(FileWritten(kill))
        await self.stream.answer()


class Saves:
    """The saves of this node, and the obstacles to saving a process."""

    def __init__(
        self, foreign: Foreign, locator: Locator, dumps: Dumps, obstacles: Obstacles, ics: Ics
    ) -> None:
        self._foreign = foreign
        self._locator = locator
        self._dumps = dumps
        self._obstacles = obstacles
        self._ics = ics
        ics.serve(
            Save.answered_by(self._answer_save),
            ListSaveObstacles.answered_by(foreign.pass_on(self._answer_obstacles)),
        )

    async def ask(self, pid: int, caller: Caller) -> Sequence[str]:
        """Return the obstacles of a process on any node; raises CannotMove if the inquiry fails."""
        return (await ask_about(self._foreign, ListSaveObstacles(pid, caller))).obstacles

    async def _answer_obstacles(self, request: ListSaveObstacles) -> Reply:
        check_owner(request.pid, request.caller)
        return Reply(obstacles=await self._find(request.pid))

    async def _find(self, pid: int, tracer: int = 0) -> list[str]:
        """Return the obstacles of a local process; raises ProcessLookupError, or CannotMove."""
        found = await self._obstacles.find(pid, to_leave=False, tracer=tracer)
        if tracer and not found:
            await asyncio.to_thread(positions.refresh_all, pid)
        return found or await asyncio.to_thread(lambda: list(find_losses(pid)))

    # -- on the caller's node --------------------------------------------------------------------

    @contextlib.asynccontextmanager
    async def take(self, pid: int, caller: Caller, *, hold: bool) -> AsyncIterator[Taken]:
        """Fetch the images of a process, with `hold` held until the end; raises SsiError."""
        async with contextlib.AsyncExitStack() as stack:
            for look in range(1, LOOKS + 1):
                try:
                    taken = await stack.enter_async_context(self._take(pid, caller, hold=hold))
                except Busy:
                    if look == LOOKS:
                        raise
                    await asyncio.sleep(LOOK_AGAIN_S)
                else:
                    yield taken
                    return

    @contextlib.asynccontextmanager
    async def _take(self, pid: int, caller: Caller, *, hold: bool) -> AsyncIterator[Taken]:
        found = await ask_about(self._foreign, Locate(pid))
        node = found.node
        async with (
            self._ics.call(node, Save(found.result, caller, hold)) as stream,
            capacity.directory(secrets.token_hex(8)) as directory,
        ):
            try:
                await self._receive(stream, node, directory)
            except (OSError, ProtocolError) as error:
                # The sending node knows best why the transfer has stopped.
                await stream.answer()
                raise CannotMove(f"node{node} does not send the process: {error}") from error
            about = wire.decode(read_bytes(directory / _ABOUT))
            (directory / _ABOUT).unlink()
            yield Taken(wire.load(SavedProcess, about), directory, stream)

    async def _receive(self, stream: Stream[None], node: int, directory: Path) -> None:
        first = await stream.receive(Size)
        if first is None:
            raise ProtocolError("no size of the process")
        capacity.check(first.pages)
        with landing.Landing(self._locator.node, node) as place:
            await stream.send(place.describe())
            connection = await place.accept()
        with connection:
            await transfer.alone(connection, transfer.receive_all, directory)

    # -- on the node of the process --------------------------------------------------------------

    async def _answer_save(self, request: Save, call: Call) -> None:
        pid = request.pid
        try:
            await self._save(request, call)
        except ProcessLookupError as error:
            raise CannotMove(f"there is no process {pid}", number=errno.ESRCH) from error
        except CannotMove as error:
            if error.number == errno.EBUSY:
                raise Busy(f"{pid}: {error}") from error
            raise CannotMove(f"{pid}: {error}", number=error.number) from error

    async def _save(self, request: Save, call: Call) -> None:
        pid, caller = request.pid, request.caller
        check_owner(pid, caller)
        await self._dumps.make_ready(pid)
        if found := await self._find(pid):
            raise CannotMove("; ".join(found), number=errno.EBUSY)
        await call.send(Size(count_pages(pid)))
        place = await call.receive(landing.Address)
        if place is None:
            raise ProtocolError("a save without a port for the images")
        dump = self._dumps.load(pid)
        dump.prepare = functools.partial(self._inspect_frozen, dump, caller)
        try:
            with await landing.connect(self._locator.node, call.node, place) as connection:
                dump.begin(connection)
                await dump.wait_dumped()
                about = await asyncio.to_thread(self._describe, dump)
                if not request.hold:
                    dump.decide(STAYS)
                write_bytes(dump.directory / _ABOUT, wire.encode(about))
                await transfer.alone(connection, transfer.send_images, dump.directory)
                # Wait until the file is written.
                async with asyncio.timeout(ANSWER_S):
                    end = await call.receive(FileWritten)
                if end and end.kill:
                    dump.decide(PluginAnswer(Verdict.KILL))
        except OSError as error:
            raise CannotMove(f"node{call.node} is out of reach: {error}") from error
        finally:
            await self._dumps.end(dump)

    async def _inspect_frozen(self, dump: Dump, caller: Caller) -> None:
        """Repeat the checks, as the process has run since; raises CannotMove."""
        check_owner(dump.pid, caller)
        if found := await self._find(dump.pid, dump.criu.pid):
            raise CannotMove("; ".join(found), number=errno.EBUSY)

    def _describe(self, dump: Dump) -> SavedProcess:
        """Return the description of a held process, and rewrite its images for a restart."""
        about = read_caller(dump.pid)
        belongings = Belongings.read(dump.pid)
        found = rewrite.list_files(dump.directory)
        led = [fd for fd in found if is_terminal(dump.pid, fd)]
        clocks = rewrite.free_process(dump.pid, dump.directory)
        unlinked.find_names(dump.pid, dump.directory)
        entries = rewrite.free_terminals(dump.directory, led)
        argv = read_bytes(f"/proc/{dump.pid}/cmdline").split(b"\0")[:-1]
        threads = sorted(map(int, os.listdir(f"/proc/{dump.pid}/task")))
        return SavedProcess(
            dump.pid,
            threads,
            [word.decode(errors="replace") for word in argv],
            about.uids,
            about.gids,
            about.groups,
            self._locator.node,
            int(time.time()),
            platform.release(),
            read_cpu(),
            count_pages(dump.pid),
            clocks,
            entries,
            belongings,
        )

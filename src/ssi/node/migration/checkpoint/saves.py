# SPDX-License-Identifier: GPL-2.0-or-later
"""Takes checkpoints: a process is dumped while it is frozen, and then normally resumes.

The process's node makes a dump, as for a migration. The images go to the caller's node, and from
there to the `checkpoint` command, which is the only program that writes the file.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import functools
import platform
import secrets
import time
from collections.abc import AsyncIterator, Collection, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import Busy, ProtocolError
from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Caller, Pid, read_caller
from ssi.node.base.smallfiles import read_bytes, write_bytes
from ssi.node.base.waiting import time_limit, unless_failed
from ssi.node.cluster.ics import landing
from ssi.node.cluster.ics.ics import Ics, Request, Stream
from ssi.node.cluster.ics.server import Call
from ssi.node.migration.checkpoint import deletedfiles
from ssi.node.migration.checkpoint.obstacles import find_locks, find_losses, is_terminal
from ssi.node.migration.checkpoint.permissions import check_readable, read_permitted
from ssi.node.migration.checkpoint.saved import SavedDescendant, SavedProcess
from ssi.node.migration.criu import rewrite
from ssi.node.migration.criu.barrier import PluginAnswer, Verdict
from ssi.node.migration.criu.cpu import name_architecture, read_cpu
from ssi.node.migration.criu.criu import CannotMove, learn_kernel
from ssi.node.migration.files import kernelfiles, unlinked
from ssi.node.migration.files.usedfiles import UsedFiles
from ssi.node.migration.memory import capacity, transfer
from ssi.node.migration.memory.demand import count_copied
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.dumps import STAYS, Dump, Dumps
from ssi.node.migration.obstacles.obstacles import (
    LOOK_AGAIN_S,
    LOOKS,
    ListObstacles,
    ask_about,
)
from ssi.node.migration.tree.sharedobjects import Objects
from ssi.node.process.calls.remote import RemoteCalls
from ssi.node.process.files import positions
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.table.inquiries import Locate, Reply
from ssi.node.process.table.location import Locator
from ssi.node.process.table.stops import read_stops

ANSWER_S = 600.0
"""How long a frozen process waits for the caller to get the file onto the disk."""

_ABOUT = "about.img"
"""The description of the process, which its node sends with the images."""


class ListSaveObstacles(ListObstacles, kind="save-obstacles"):
    """Lists the reasons why a process cannot be saved. The reply's `result` is its page count."""

    with_locks: bool = False


class Save(Request[None], kind="save"):
    """Dumps a process.

    The nodes then exchange Size, the Address for the images, and FileWritten.
    """

    pid: Pid
    caller: Caller
    hold: bool
    scope: Scope = Scope.PROCESS
    with_locks: bool = False


class Size(Record):
    """The number of pages that the dump will contain."""

    pages: Natural


class FileWritten(Record):
    """Reports that the file has been written, and whether to kill the process."""

    kill: bool


@dataclasses.dataclass(slots=True)
class Taken:
    """A process whose description and images have arrived here, ready to be written."""

    saved: SavedProcess
    directory: Path
    stream: Stream[None]

    async def end(self, *, kill: bool) -> None:
        """Kill or resume the frozen process after the file is written; raises SsiError."""
        await self.stream.send(FileWritten(kill))
        await self.stream.answer()


class Saves:
    """Serves the `checkpoint` command, both on the caller's node and on the process's node."""

    def __init__(
        self,
        remote_calls: RemoteCalls,
        locator: Locator,
        dumps: Dumps,
        dependencies: Dependencies,
        ics: Ics,
    ) -> None:
        self._remote_calls = remote_calls
        self._locator = locator
        self._dumps = dumps
        self._obstacles = dependencies.obstacles
        self._shared_objects = dependencies.shared_objects
        self._ics = ics
        ics.serve(
            Save.answered_by(self._answer_save),
            ListSaveObstacles.answered_by(remote_calls.pass_on(self._answer_obstacles)),
        )

    async def ask(self, request: ListSaveObstacles) -> Sequence[str]:
        """Return why a process on any node cannot be saved; raises CannotMove on an error."""
        reply = await ask_about(self._remote_calls, request)
        for _ in range(LOOKS - 1):  # as `take` does
            if reply.obstacles:
                await asyncio.sleep(LOOK_AGAIN_S)
                reply = await ask_about(self._remote_calls, request)
        if reply.obstacles:
            return reply.obstacles
        try:
            capacity.check_images(reply.result)
        except CannotMove as error:
            return [str(error)]
        return []

    async def _answer_obstacles(self, request: ListSaveObstacles) -> Reply:
        processes = ProcessSet(request.pid, request.scope)
        found = await self._find(processes, request)
        await learn_kernel()
        return Reply(result=await asyncio.to_thread(count_copied, processes.pids), obstacles=found)

    async def _find(
        self, processes: ProcessSet, request: Save | ListSaveObstacles, tracer: int = 0
    ) -> list[str]:
        """Return why local processes cannot be saved; raises ProcessLookupError, or CannotMove."""
        caller = request.caller
        await check_readable(processes.first, caller)
        for pid in processes.pids[1:]:
            try:
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    await check_readable(pid, caller)
            except CannotMove as error:
                raise CannotMove(f"its descendant {pid}: {error}", number=error.number) from None

        def list_losses() -> list[str]:
            for pid in processes.pids if tracer else ():
                positions.refresh_all(pid)
            locks = () if request.with_locks else find_locks(processes)
            return [*find_losses(processes, self._shared_objects.list_fifos(processes)), *locks]

        found = await self._obstacles.find(processes, to_leave=False, tracer=tracer)
        return found or await asyncio.to_thread(list_losses)

    # -- on the caller's node --------------------------------------------------------------------

    @contextlib.asynccontextmanager
    async def take(self, request: Save) -> AsyncIterator[Taken]:
        """Fetch a process's images; with `hold`, it stays frozen meanwhile. Raises SsiError."""
        async with contextlib.AsyncExitStack() as stack:
            for look in range(1, LOOKS + 1):
                try:
                    taken = await stack.enter_async_context(self._take(request))
                except Busy:
                    if look == LOOKS:
                        raise
                    await asyncio.sleep(LOOK_AGAIN_S)
                else:
                    yield taken
                    return

    @contextlib.asynccontextmanager
    async def _take(self, request: Save) -> AsyncIterator[Taken]:
        found = await ask_about(self._remote_calls, Locate(request.pid))
        node = found.node
        async with (
            self._ics.call(node, dataclasses.replace(request, pid=found.result)) as stream,
            capacity.directory(secrets.token_hex(8)) as directory,
        ):
            try:
                await self._receive(stream, node, directory)
            except (OSError, ProtocolError) as error:
                # The sending node knows best why the transfer has stopped.
                await stream.answer()
                raise CannotMove(f"cannot receive the process from node{node}: {error}") from error
            about = wire.decode(read_bytes(directory / _ABOUT))
            (directory / _ABOUT).unlink()
            yield Taken(wire.load(SavedProcess, about), directory, stream)

    async def _receive(self, stream: Stream[None], node: int, directory: Path) -> None:
        first = await stream.receive(Size)
        if first is None:
            raise ProtocolError("no size of the process")
        capacity.check_images(first.pages)
        with landing.Landing(self._locator.node, node) as place:
            await stream.send(place.describe())
            connection = await unless_failed(stream.answer(), place.accept())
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
        await check_readable(pid, caller)
        processes = ProcessSet(pid, request.scope)
        await self._dumps.make_ready(processes)
        if found := await self._find(processes.look_again(), request):
            raise CannotMove("; ".join(found), number=errno.EBUSY)
        await call.send(Size(await asyncio.to_thread(count_copied, processes.pids)))
        place = await call.receive(landing.Address)
        if place is None:
            raise ProtocolError("a save without a port for the images")
        dump = self._dumps.load(processes)
        dump.prepare = functools.partial(self._inspect_frozen, dump, request)
        try:
            with await landing.connect(self._locator.node, call.node, place) as connection:
                dump.begin(connection)
                await dump.wait_dumped()
                objects = await self._shared_objects.save(dump.look(), dump.directory)
                about = await asyncio.to_thread(self._describe, dump, objects)
                if not request.hold:
                    dump.decide(STAYS)
                write_bytes(dump.directory / _ABOUT, wire.encode(about))
                await transfer.alone(connection, transfer.send_images, dump.directory)
                # Wait until the file is written.
                async with time_limit(ANSWER_S, "it did not write the file"):
                    end = await call.receive(FileWritten)
                if end and end.kill:
                    dump.decide(PluginAnswer(Verdict.KILL))
        except OSError as error:
            raise CannotMove(f"node{call.node} is unreachable: {error}") from error
        finally:
            await self._dumps.end(dump)

    async def _inspect_frozen(self, dump: Dump, request: Save) -> None:
        """Repeat the checks, as the process has run since; raises CannotMove."""
        if found := await self._find(dump.look(), request, dump.criu.pid):
            raise CannotMove("; ".join(found), number=errno.EBUSY)

    def _describe(self, dump: Dump, objects: Objects) -> SavedProcess:
        """Return the description of a frozen process, and rewrite its images for a restart."""
        about, directory = read_caller(dump.pid), dump.directory
        processes = dump.look()
        pids = processes.pids
        used_files, *others = map(UsedFiles.read, pids)
        own = {end.entry for end in objects.ends}
        led = {pid: _list_terminals(pid, directory, own) for pid in pids}
        deleted = deletedfiles.save(processes, directory)
        clocks = rewrite.free_processes(pids, directory)
        unlinked.find_names(pids, directory)
        kernelfiles.mark_in_images(pids, directory)
        rewrite.make_external(directory, own)
        entries = rewrite.free_terminals(directory, led)
        argv = read_bytes(f"/proc/{dump.pid}/cmdline").split(b"\0")[:-1]
        threads = sorted(rewrite.list_threads(directory))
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
            count_copied(pids),
            clocks,
            entries,
            used_files,
            is_tree=dump.scope is Scope.TREE,
            descendants=list(map(SavedDescendant, pids[1:], others, map(read_stops, pids[1:]))),
            nameless=deleted,
            sockets=[(one.path, one.identity) for one in objects.bound],
            capabilities=read_permitted(pids),
            architecture=name_architecture(),
        )


def _list_terminals(pid: int, directory: Path, own: Collection[int]) -> list[int]:
    """Return the descriptors that get the terminal of `restart`; the entries `own` are saved."""
    found = rewrite.list_files(directory, pid).items()
    return [fd for fd, (entry, _) in found if entry not in own and is_terminal(pid, fd)]

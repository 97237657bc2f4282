# SPDX-License-Identifier: GPL-2.0-or-later
"""Restarts a saved process as a child of the `restart` command, with that command's terminal.

`restart` gets a child with the saved PID, which executes CRIU, which becomes the process. ssid does
not trust the file: it must be signed, and the caller must have the privileges of the saved process.
Before the restored process runs, ssid compares its credentials and files with the saved ones.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import errno
import logging
import os
import platform
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from pathlib import Path

from ssi.common.errors import Denied, NodeLost
from ssi.node.base.caller import Caller, read_caller
from ssi.node.base.capabilities import Capability
from ssi.node.base.exits import read_zombie
from ssi.node.base.marks import mark_process, read_inherited
from ssi.node.base.pids import any_pid, is_in_use, origin_of
from ssi.node.base.settings import name_hypervisor
from ssi.node.base.smallfiles import read_record
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.rpc import Rpc
from ssi.node.migration.checkpoint import deletedfiles, permissions
from ssi.node.migration.checkpoint import saved as files
from ssi.node.migration.checkpoint.obstacles import is_terminal
from ssi.node.migration.checkpoint.saved import SavedProcess, Source
from ssi.node.migration.criu import criu, rewrite, unsaved
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict, make_criu
from ssi.node.migration.criu.cpu import ARCHITECTURES, name_architecture, read_cpu
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.criu.images import edit
from ssi.node.migration.criu.rewrite import NAME, REGULAR, SIZE, FileType
from ssi.node.migration.criu.watched import Watched, wait_first
from ssi.node.migration.files import usedfiles
from ssi.node.migration.files.usedfiles import UsedFiles
from ssi.node.migration.memory import capacity
from ssi.node.migration.move.arrival import ArrivalStage
from ssi.node.migration.move.dependencies import Dependencies
from ssi.node.migration.move.stages import Progress
from ssi.node.migration.tree.sharedobjects import Copies
from ssi.node.process.calls.remote import RemoteCalls
from ssi.node.process.files.device import duplicated
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.lifecycle import body as life
from ssi.node.process.lifecycle.body import Body
from ssi.node.process.lifecycle.messages import HoldGhost
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.local.jobcontrol import parent_of
from ssi.node.process.table.inquiries import NOBODY, Inquiry, Reply
from ssi.node.process.table.location import Locator
from ssi.node.process.table.stops import restore_stops

logger = logging.getLogger(__name__)

READY_S = 120.0
ENDED_S = 3.0
AGAIN_S = 0.1
LOCKS_S = 10.0
STANDARD = 3

Start = Callable[[int, str], Awaitable[int]]
"""Has `restart` create the child for a given PID and migration ID; returns an errno."""

OnHeld = Callable[[SavedProcess], Awaitable[None]]
"""A callback for before the restored processes run. They are killed if it raises SsiError."""


@dataclasses.dataclass(slots=True, eq=False)
class _Restart(Progress):
    """The state of one restart of a process or process tree on this node."""

    saved: SavedProcess
    caller: Caller
    """The `restart` command, which is to be the parent of the process."""
    directory: Path
    copies: Copies
    bodies: list[Cell[Body]] = dataclasses.field(default_factory=list)
    """The processes whose PIDs belong to other nodes."""
    tasks: list[Watched] = dataclasses.field(default_factory=list)
    """CRIU and its forks, which would wait for ever for a first process that is killed."""
    takers: list[Watched] = dataclasses.field(default_factory=list)
    """The helpers that wait for the processes' locks (ssi.node.migration.files.locks)."""
    on_held: OnHeld | None = None
    stage: enum.IntEnum = dataclasses.field(default=ArrivalStage.COMES, kw_only=True)

    @property
    def pid(self) -> int:
        return self.saved.pid

    async def on_question(self, question: Question, number: int, asker: int) -> PluginAnswer:
        """Answer a request of `homecoming` or of CRIU's plugin."""
        if question in {Question.HOME, Question.READY} and self.stage >= ArrivalStage.READY:
            # The caller can run homecoming again, and ssid checks only the first restore.
            return PluginAnswer(Verdict.KILL)
        return await self._answer(question, number, asker)

    async def _answer(self, question: Question, number: int, asker: int) -> PluginAnswer:
        if self.copies.knows(question, number):
            return await self.copies.answer(question, number, asker)
        terminals = dict(self.saved.terminals)
        if question == Question.FILE and number in terminals:
            return PluginAnswer(
                Verdict.CONTINUE, await asyncio.to_thread(self._open, terminals[number])
            )
        if question == Question.HOME and number == self.pid and parent_of(asker) == self.caller.pid:
            program = criu.restore(self.directory, self.pid, self.saved.scope)
            return make_criu(program, self.directory)
        if question in {Question.CRIU, Question.FORKED, Question.LOCK}:
            if question == Question.LOCK:
                self.takers.append(Watched(number))
            else:
                self.tasks.append(Watched(asker))
            return PluginAnswer(Verdict.CONTINUE)
        if question == Question.READY:
            self.reach(ArrivalStage.READY)
            await self.wait(ArrivalStage.CONTINUES)
            return PluginAnswer(
                Verdict.CONTINUE if self.stage == ArrivalStage.CONTINUES else Verdict.KILL
            )
        return PluginAnswer(Verdict.REFUSED)

    def _open(self, fd: int) -> int:
        """Return a descriptor of `restart` to replace a descriptor that was a terminal."""
        if fd >= STANDARD:
            fd = next((one for one in range(STANDARD) if is_terminal(self.caller.pid, one)), 0)
        with duplicated(self.caller.pid, fd) as mine:
            return os.dup(mine)


class FindOccupant(Inquiry, kind="holder"):
    """Returns the name of the process that has a PID."""


class Restarts:
    """Serves the `restart` command: checks a checkpoint, and restores it on this node."""

    def __init__(
        self,
        remote_calls: RemoteCalls,
        rpc: Rpc,
        locator: Locator,
        dependencies: Dependencies,
        ics: Ics,
    ) -> None:
        self._remote_calls = remote_calls
        self._rpc = rpc
        self._locator = locator
        self._barrier = dependencies.barrier
        self._shared_objects = dependencies.shared_objects
        ics.serve(FindOccupant.answered_by(remote_calls.pass_on(self._answer_occupant)))

    async def restart(
        self,
        source: Source,
        caller: Caller,
        start: Start,
        restored: Collection[str] = (),
        on_held: OnHeld | None = None,
    ) -> None:
        """Restart a saved process, whose files `restored` may be copies; raises SsiError."""
        saved = await files.receive_head(source, await asyncio.to_thread(files.read_key))
        permissions.check_saved(saved, caller)
        await self.check_node(saved, caller)
        try:
            async with capacity.directory(secrets.token_hex(16)) as directory:
                saved = await asyncio.to_thread(_accept_copies, saved, restored)
                await files.receive_images(source, saved, directory)
                restart = _Restart(saved, caller, directory, Copies(directory), on_held=on_held)
                opened = contextlib.ExitStack()
                try:
                    await asyncio.to_thread(_fit, restart, opened)
                    await self._restore(restart, start)
                finally:
                    await asyncio.to_thread(opened.close)
        except ProcessLookupError as error:
            raise CannotMove("the process ended while it was being restored") from error
        except OSError as error:
            raise CannotMove(f"the process cannot be restored: {error.strerror}") from error

    async def check_node(self, saved: SavedProcess, caller: Caller) -> None:
        """Raise CannotMove if `caller` cannot restart an intact checkpoint here and now."""
        permissions.check_can_restore(caller)
        check_machine(saved)
        for pid in dict.fromkeys((saved.pid, *saved.threads)):
            if pid in saved.members or Path(f"/proc/{pid}").exists():
                await self._check_pid(pid)
        await criu.learn_kernel()
        capacity.check(saved.pages)

    # -- the PID ---------------------------------------------------------------------------------

    async def _check_pid(self, pid: int) -> None:
        """Raise CannotMove, with the occupant's name, if a process or thread ID is taken."""
        reply = await self._remote_calls.ask_where(FindOccupant(pid))
        if reply.error != errno.ESRCH:
            whose, node = reply.text, reply.node
            raise CannotMove(f"PID {pid} is in use by {whose!r} on node{node}", number=errno.EEXIST)

    async def _while_taken(self, pid: int) -> AsyncIterator[None]:
        """Yield while a process that has just exited may have the PID; raises CannotMove if in use.

        The PID stays taken until the parent has waited; `checkpoint -k` and a kill return earlier.
        """
        until = time.monotonic() + ENDED_S
        yield
        while time.monotonic() < until:
            await asyncio.sleep(AGAIN_S)
            await self._check_pid(pid)
            yield

    async def _wait_freed(self, pids: Iterable[int]) -> None:
        """Raise CannotMove unless CRIU can soon fork processes with these PIDs."""
        for pid in pids:
            async for _ in self._while_taken(pid):
                if not is_in_use(pid):
                    break
            else:
                raise CannotMove(f"PID {pid} is in use on this node", number=errno.EEXIST)

    async def _answer_occupant(self, request: FindOccupant) -> Reply:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if read_zombie(request.pid) is None:
                return Reply(text=read_record(f"/proc/{request.pid}/comm").rstrip("\n"))
        return NOBODY

    # -- restoring -------------------------------------------------------------------------------

    async def _restore(self, restart: _Restart, start: Start) -> None:
        # Make the process known to the rest of ssid, and answer the plugin.
        pids, bodies = list(restart.saved.members), self._locator.bodies
        await self._wait_freed(pids[1:])
        for pid in pids:
            if origin_of(pid) != self._locator.node:
                new = bodies.make(secrets.token_hex(8), 0, life.BodyPhase.ARRIVING)
                restart.bodies.append(bodies.add(life.on_start(new, pid)))
        self._locator.begin_arrival(restart, pids)
        self._barrier.moves[restart.directory.name] = restart.on_question
        try:
            await self._hold(restart, start)
            for body in restart.bodies:
                await self._begin(body)
        except BaseException:
            tasks = restart.tasks if restart.stage < ArrivalStage.READY else []
            for task in tasks + restart.takers:
                task.kill()
            restart.reach(ArrivalStage.ENDS)
            for body in restart.bodies:
                if body.now.is_new:  # the others report their exits to their ghosts
                    bodies.apply(body, life.on_drop)
            raise
        else:
            restart.reach(ArrivalStage.CONTINUES)
        finally:
            for task in restart.tasks + restart.takers:
                task.close()
            del self._barrier.moves[restart.directory.name]
            self._locator.end_transit(restart)

    async def _hold(self, restart: _Restart, start: Start) -> None:
        """Restore and check all processes; raises CannotMove."""
        for pid in restart.saved.members:
            await self._locator.notify_move(pid)
        try:
            # The threads may have PIDs of any node.
            with any_pid(self._locator.node, rewrite.find_highest(restart.directory)):
                await self._start(restart, start)
        finally:
            await restart.copies.close()
        may_be_realtime = restart.caller.has(Capability.SYS_NICE)
        unsaved.restore(restart.pid, restart.directory, may_be_realtime=may_be_realtime)
        for pid in restart.saved.members:
            await self._check_held(restart, pid)
        await _wait_for_locks(restart)
        if restart.on_held:
            await restart.on_held(restart.saved)
        for one in restart.saved.descendants:
            if one.stops:
                restore_stops(one.pid, one.stops, is_child_proxy=one.stops.is_stopped)
        processes = ProcessSet(restart.pid, restart.saved.scope)
        await self._shared_objects.claim(processes, restart.directory)

    async def _start(self, restart: _Restart, start: Start) -> None:
        """Create and restore the process; raises CannotMove unless it is then ready and frozen."""
        failure = errno.EEXIST
        async for _ in self._while_taken(restart.pid):
            failure = await start(restart.pid, restart.directory.name)
            if failure != errno.EEXIST:
                break
        if failure:
            reasons = {
                # For example by a group or a session whose leader has exited.
                errno.EEXIST: f"PID {restart.pid} is in use on this node",
                errno.EPERM: "/usr/lib/ssi/homecoming cannot run as root for this caller",
            }
            other = f"cannot create a process with PID {restart.pid}: {os.strerror(failure)}"
            raise CannotMove(reasons.get(failure, other), number=failure)
        with contextlib.closing(Watched(restart.pid)) as child:
            await wait_at_most(
                READY_S, wait_first([child.ended.wait(), restart.wait(ArrivalStage.READY)])
            )
            if restart.stage < ArrivalStage.READY:
                child.kill()
                raise criu.read_failure(restart.directory)

    async def _check_held(self, restart: _Restart, pid: int) -> None:
        """Raise CannotMove unless the frozen process has only permitted credentials and files."""
        permissions.check_restored(pid, restart.caller)
        permissions.lower_limits(pid, restart.caller)
        if mark := read_inherited(restart.caller.pid):  # like any other child of a service
            mark_process(pid, mark)
        now = await asyncio.to_thread(UsedFiles.read, pid)
        found = rewrite.list_files(restart.directory, pid)
        others = {fd for fd, (_, kind) in found.items() if kind == FileType.EXTERNAL}
        restart.saved.members[pid].check_restored(now, others)
        await permissions.check_files([restart.saved.members[pid]], restart.caller)

    async def _begin(self, body: Cell[Body]) -> None:
        """Reserve a PID of another node on its home node before the process runs."""
        pid = body.now.pid
        home = origin_of(pid)
        request = HoldGhost(body.now.id, pid, read_caller(pid).uids[0])
        # A home node that is down asks when it rejoins.
        with contextlib.suppress(NodeLost):
            async for _ in self._while_taken(pid):
                if await self._rpc.ask(home, request):
                    self._locator.bodies.apply(body, life.on_home, home)
                    break
            else:
                raise CannotMove(f"PID {pid} is in use on node{home}", number=errno.EEXIST)
        self._locator.bodies.begin(body)
        self._locator.bodies.apply(body, life.on_orphan)


async def _wait_for_locks(restart: _Restart) -> None:
    """Raise CannotMove unless the restored processes soon have their locks again."""
    taken = asyncio.gather(*(taker.ended.wait() for taker in restart.takers))
    if not await wait_at_most(LOCKS_S, taken):
        raise CannotMove("another process holds a lock that the saved process had")


def _accept_copies(saved: SavedProcess, paths: Collection[str]) -> SavedProcess:
    descendants = [
        dataclasses.replace(one, belongings=one.belongings.accept_copies(paths))
        for one in saved.descendants
    ]
    first = saved.belongings.accept_copies(paths)
    return dataclasses.replace(saved, belongings=first, descendants=descendants)


async def check_file(source: Source, caller: Caller, skipped: Collection[str] = ()) -> SavedProcess:
    """Raise SsiError if no node could restart a checkpoint, or Denied for a lack of permission."""
    saved = await files.receive_head(source, await asyncio.to_thread(files.read_key))
    try:
        permissions.check_saved(saved, caller)
        await files.receive_images(source, saved, None)
        await asyncio.to_thread(usedfiles.find_sizes, *saved.members.values(), skipped=skipped)
        await asyncio.to_thread(usedfiles.check_sockets, saved.sockets)
        await permissions.check_files(saved.members.values(), caller, skipped)
    except CannotMove as error:
        if error.number == errno.EPERM:
            raise Denied(str(error)) from error
        raise
    return saved


def check_machine(saved: SavedProcess) -> None:
    """Raise CannotMove if the saved process may use features that this CPU or kernel lacks."""
    # All virtual nodes were User-Mode Linux before checkpoints recorded the architecture.
    architecture = saved.architecture or ("um" if name_hypervisor() else name_architecture())
    if architecture != name_architecture():
        there = ARCHITECTURES.get(architecture, "another kernel")
        raise CannotMove(
            f"the process was saved on {there}, whose address space and vDSO differ from those of "
            f"{ARCHITECTURES[name_architecture()]}",
            hint="start the cluster with the driver on which the checkpoint was made",
        )
    if missing := set(saved.processor) - set(read_cpu()):
        words = " ".join(sorted(missing)[:5])
        raise CannotMove(f"this CPU lacks features that node{saved.node} had: {words}")
    if saved.kernel != platform.release():
        logger.info(
            "the process was saved on kernel %s, and this kernel is %s",
            saved.kernel,
            platform.release(),
        )


def _fit(restart: _Restart, opened: contextlib.ExitStack) -> None:
    """Adapt the images to the caller of `restart`; raises CannotMove."""
    sizes = usedfiles.find_sizes(*restart.saved.members.values())
    usedfiles.check_sockets(restart.saved.sockets)
    deletedfiles.make(restart.saved.nameless, restart.directory, opened)
    for entry in edit(restart.directory, "files.img"):
        for file in entry.inner(REGULAR):
            # CRIU accepts only the recorded size, and the file may have grown since.
            if file.has(SIZE) and (size := sizes.get(os.fsdecode(file.text(NAME)))) is not None:
                file.set(SIZE, size)
    if not restart.copies.has_terminal(restart.pid):
        parent = restart.caller.pid
        rewrite.join(restart.directory, os.getpgid(parent), os.getsid(parent))
    rewrite.set_clocks(restart.directory, restart.saved.clocks)

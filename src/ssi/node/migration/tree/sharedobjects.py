# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves and restores a process tree's terminals, FIFOs, Unix servers and syslog connections.

CRIU cannot restore these objects correctly, so ssid creates them and passes them to the plugin. A
single process has none of them, so each operation does nothing for it.
"""

from __future__ import annotations

import asyncio
import enum
import fcntl
import logging
import os
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Natural, Record
from ssi.node.base.smallfiles import read_bytes, write_bytes
from ssi.node.cluster.state.objects import Home
from ssi.node.ioproxy.frames import ObjectKind
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.ioproxy.program import close_all
from ssi.node.migration.criu import rewrite
from ssi.node.migration.criu.barrier import PluginAnswer, Question, Verdict
from ssi.node.migration.tree import fifos, servers, syslog, terminals
from ssi.node.migration.tree.gates import GateKind, Gates
from ssi.node.objects.fifo.homes import FifoHomes
from ssi.node.process.files.descriptors import flags_of
from ssi.node.process.files.device import duplicated
from ssi.node.process.files.processset import Holders, ProcessSet
from ssi.node.userland import root
from ssi.node.userland.launcher import Launcher
from ssi.node.userland.rootfiles import identify, read_name

logger = logging.getLogger(__name__)

IMAGE = "commons.img"
CLAIM_S = 10.0
"""A former owner node gives up a FIFO within this time, unless an outsider has it open."""
_FLAGS = os.O_ACCMODE | os.O_NONBLOCK | os.O_APPEND


class Side(enum.StrEnum):
    """The kind of object that an `End` refers to."""

    MASTER = "master"
    SLAVE = "slave"
    FIFO = "fifo"
    SYSLOG = "syslog"


class End(Record):
    """An open file of a terminal or a FIFO, or a connection to the syslog."""

    entry: Natural
    side: Side
    index: Natural
    flags: Natural


class Objects(Record):
    """The content of the file IMAGE: the tree's objects, and the open files that refer to them."""

    ptys: Sequence[terminals.Terminal] = ()
    pipes: Sequence[fifos.Fifo] = ()
    bound: Sequence[servers.Server] = ()
    ends: Sequence[End] = ()


def _load(directory: Path) -> Objects:
    try:
        return wire.load(Objects, wire.decode(read_bytes(directory / IMAGE)))
    except FileNotFoundError:
        return Objects()  # the images of a single process


def _list_ends(directory: Path, holders: Holders, side: Side, index: int) -> Iterator[End]:
    files = {pid: rewrite.list_files(directory, pid) for pid in dict(holders)}
    for entry, (pid, fd) in {files[pid][fd][0]: (pid, fd) for pid, fd in holders}.items():
        yield End(entry, side, index, flags_of(pid, fd) & _FLAGS)


class Copies:
    """The new objects of one restore. Each is made when a process first asks for it."""

    def __init__(self, directory: Path) -> None:
        self._objects = _load(directory)
        self._ends = {end.entry: end for end in self._objects.ends}
        self._masters: dict[int, int] = {}
        self._pipes: dict[int, int] = {}
        self._turn = asyncio.Lock()
        self._is_closed = False

    def has_terminal(self, session: int) -> bool:
        return any(terminal.session == session for terminal in self._objects.ptys)

    def knows(self, question: Question, number: int) -> bool:
        """Return whether `answer` handles a request of the plugin."""
        if question == Question.FILE:
            return number in self._ends
        return question in {Question.TERMINAL, Question.SOCKET_FILE}

    async def answer(self, question: Question, number: int, asker: int) -> PluginAnswer:
        """Answer a process that CRIU is restoring."""
        async with self._turn:
            try:
                if not self._is_closed:
                    return await asyncio.to_thread(self._answer, question, number, asker)
            except OSError as error:
                logger.warning("process %d cannot be restored: %s", asker, error)
        return PluginAnswer(Verdict.REFUSED)

    async def close(self) -> None:
        """Close ssid's descriptors of the objects, which would hide an end of file."""
        async with self._turn:
            self._is_closed = True
            if fds := [*self._masters.values(), *self._pipes.values()]:
                await asyncio.to_thread(close_all, fds)

    def _answer(self, question: Question, number: int, asker: int) -> PluginAnswer:
        if question == Question.FILE:
            return PluginAnswer(Verdict.CONTINUE, self._open(self._ends[number], asker))
        if question == Question.TERMINAL:
            for index, terminal in enumerate(self._objects.ptys):
                if terminal.session == number:
                    slave = terminals.open_slave(self._find_master(index))
                    return PluginAnswer(Verdict.CONTINUE, slave, [str(terminal.foreground)])
            return PluginAnswer(Verdict.CONTINUE)
        identity = identify(f"/proc/{asker}/fd/{number}")
        for server in self._objects.bound:
            if server.identity == identity:
                return PluginAnswer(Verdict.CONTINUE, argv=[str(server.uid), str(server.gid)])
        return PluginAnswer(Verdict.REFUSED)

    def _find_master(self, index: int) -> int:
        if index not in self._masters:
            self._masters[index] = terminals.make(self._objects.ptys[index])
        return self._masters[index]

    def _open(self, end: End, asker: int) -> int:
        if end.side is Side.SYSLOG:
            return syslog.connect(end.flags, asker)
        if end.side is Side.FIFO:
            if end.index not in self._pipes:
                self._pipes[end.index] = fifos.make(self._objects.pipes[end.index], asker)
            return os.open(f"/proc/self/fd/{self._pipes[end.index]}", end.flags | os.O_CLOEXEC)
        master = self._find_master(end.index)
        if end.side is Side.SLAVE:
            return terminals.open_slave(master, end.flags)
        fcntl.fcntl(master, fcntl.F_SETFL, end.flags)
        return os.dup(master)


class SharedObjects:
    """The operations that migrations and checkpoints need on a process tree's shared objects."""

    make_copies = staticmethod(Copies)

    def __init__(self, homes: FifoHomes, io_proxy: IoProxy, launcher: Launcher) -> None:
        self._homes = homes
        self._io_proxy = io_proxy
        self._gates = Gates(launcher)

    def reclaim_gates(self, moves: Collection[str]) -> None:
        """Keep the previous ssid's gates closed if they belong to one of `moves`."""
        self._gates.reclaim(moves)

    def open_gates(self, move: str) -> None:
        """Release all calls that wait for a migration."""
        self._gates.open_all(move)
        self._homes.end_move(move)

    def hold_signals(self, move: str, pids: Iterable[int]) -> None:
        """Let this node's senders of signals wait for `open_gates`."""
        self._gates.close(move, GateKind.PROCESS, pids)

    def hold_clients(self, move: str, directory: Path, *, is_source: bool) -> None:
        """Let the clients of a dumped tree's Unix sockets and FIFOs wait for `open_gates`."""
        objects = _load(directory)
        self._gates.close(move, GateKind.SOCKET, (one.file_inode for one in objects.bound))
        moves = self._homes.departing if is_source else self._homes.arriving
        moves[move] = [one.name for one in objects.pipes]

    def list_fifos(self, processes: ProcessSet) -> list[str]:
        """Return the paths of the FIFOs that migrate with the tree; may block on GFS2."""
        if not processes.scope.has_shared_objects:
            return []
        ends = list(self._io_proxy.ends.values())
        foreign = {read_name(end.about) for end in ends if end.kind is ObjectKind.FIFO}
        return list(fifos.list_private(processes, foreign))

    async def save(self, processes: ProcessSet, directory: Path) -> Objects:
        """Add the objects of dumped processes to their images; raises OSError."""
        if not processes.scope.has_shared_objects:
            return Objects()
        return await asyncio.to_thread(self._save, processes, directory)

    def _save(self, processes: ProcessSet, directory: Path) -> Objects:
        ptys, pipes, ends = [], [], list[End]()
        for index, (name, holders) in enumerate(terminals.list_masters(processes).items()):
            with duplicated(*holders[0]) as master:
                ptys.append(terminals.read(master))
                slaves = terminals.list_slaves(name, master, processes)
            ends += _list_ends(directory, holders, Side.MASTER, index)
            ends += _list_ends(directory, slaves, Side.SLAVE, index)
        for index, path in enumerate(self.list_fifos(processes)):
            pipes.append(fifos.read(path, processes))
            ends += _list_ends(directory, processes.holders[path], Side.FIFO, index)
        for holders in syslog.list_clients(processes):
            ends += _list_ends(directory, holders, Side.SYSLOG, 0)
        objects = Objects(ptys, pipes, list(servers.read_all(processes)), ends)
        if objects.bound:
            servers.protect_files(directory, objects.bound)
        write_bytes(directory / IMAGE, wire.encode(objects))
        return objects

    async def has_newcomer(self, processes: ProcessSet, directory: Path) -> bool:
        """Return whether an outsider has reached a socket or a FIFO of a frozen tree."""
        objects = _load(directory)
        if not objects.bound and not objects.pipes:
            return False
        return await asyncio.to_thread(self._has_newcomer, processes, objects)

    def _has_newcomer(self, processes: ProcessSet, objects: Objects) -> bool:
        if any(map(servers.has_client, objects.bound)):
            return True
        if not objects.pipes:
            return False
        now = [fifos.read(path, processes) for path in self.list_fifos(processes)]
        return any(one not in now for one in objects.pipes)

    async def release(self, processes: ProcessSet, directory: Path, target: int) -> None:
        """Prepare a frozen tree for its removal from this node."""
        objects = _load(directory)
        for fifo in objects.pipes:
            await self._homes.release(fifo.name, Home(target, self._homes.view.boot_of(target)))
        if objects.ptys:
            await asyncio.to_thread(terminals.detach_all, processes)

    async def claim(self, processes: ProcessSet, directory: Path) -> None:
        """Own a restored tree's FIFOs from now on, by opening them in the user environment."""
        for fifo in _load(directory).pipes:
            for pid, fd in processes.holders.get(fifo.path, [])[:1]:
                try:
                    await self._open_until_home(fifo, f"/run/ssi/proc/{pid}/fd/{fd}")
                except SsiError as error:
                    logger.error(
                        "processes that open %s will not reach the pipe of a migrated process "
                        "tree: %s",
                        fifo.path,
                        error,
                    )

    async def _open_until_home(self, fifo: fifos.Fifo, link: str) -> None:
        until_s = time.monotonic() + CLAIM_S
        while time.monotonic() < until_s:
            await root.run(*root.script_argv(': <>"$1"', link))
            if self._homes.is_here(fifo.name):
                return
        raise SsiError("a process on another node has it open")

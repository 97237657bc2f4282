# SPDX-License-Identifier: GPL-2.0-or-later
"""The socket on which CRIU's plugin asks ssid how to continue (native/criu/plugin.c).

The plugin repeats a request that the previous ssid has not answered, so each request may arrive
twice.
"""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import logging
import os
import socket
import struct
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from pathlib import Path

from ssi.common.errors import ProtocolError
from ssi.common.wire import Value
from ssi.node.base.accepting import accept, attend
from ssi.node.base.peer import read_peer
from ssi.node.base.waiting import close_by_thread
from ssi.node.process.table.waking import PROGRAM
from ssi.node.userland.launcher import Program

logger = logging.getLogger(__name__)

SOCKET = Path("/run/ssi/public/move.sock")
BACKLOG = 64
LONGEST_ANSWER = 4096
"""MOVE_MAX in native/criu/move.h."""

_REQUEST = struct.Struct("=Ii32s")
_ANSWER = struct.Struct("=III")


class Question(enum.IntEnum):
    """The kinds of requests from the plugin."""

    DUMPED = 1
    FILE = 2
    READY = 3
    DONE = 4
    HOME = 5
    HELD = 6
    CRIU = 7
    LOCK = 8
    BEGIN = 9
    BACK = 10
    KEPT = 11
    FROZEN = 12
    TERMINAL = 13
    SOCKET_FILE = 14
    FORKED = 15


class Verdict(enum.IntEnum):
    """The kinds of instructions that ssid gives the plugin."""

    CONTINUE = 1
    KILL = 2
    GHOST = 3
    REFUSED = 4
    HOLD = 5
    PARENT_PROXY = 6
    TURN_BACK = 7


class PluginAnswer(Value):
    """ssid's answer to one request of the plugin."""

    verdict: Verdict
    fd: int = -1
    """A descriptor of ssid's, which the barrier closes after sending."""
    argv: Sequence[str] = ()
    variables: Mapping[str, str] = dataclasses.field(default_factory=dict)
    """Arguments and environment of the program that the process is to execute."""

    def pack(self) -> bytes:
        words = [*self.argv, *(f"{name}={value}" for name, value in self.variables.items())]
        packed = b"".join(os.fsencode(word) + b"\0" for word in words)
        return _ANSWER.pack(self.verdict, len(words), len(self.variables)) + packed


def make_criu(program: Program, directory: Path) -> PluginAnswer:
    """Return the answer that turns a process into CRIU for these images (homecoming.c)."""
    images = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    return PluginAnswer(Verdict.CONTINUE, images, program.argv, program.environment)


def make_ghost(node: int, kept: Collection[int], pending: Collection[int] = ()) -> PluginAnswer:
    """Return the answer that turns a process into the ghost of a body on `node`.

    The ghost keeps the `kept` descriptors, and drops the `pending` signals, which the body has now.
    """
    lists = ";".join(",".join(map(str, numbers)) for numbers in (sorted(kept), pending))
    argv = [Path(PROGRAM).name, str(node), "its-command"]
    return PluginAnswer(Verdict.GHOST, argv=argv, variables={"SSI_KEPT": lists})


Asked = Callable[[Question, int, int], Awaitable[PluginAnswer]]
"""Answers a request about one migration, given the request's number and the caller's PID."""

_UNKNOWN = {
    Question.DUMPED: Verdict.CONTINUE,
    Question.HELD: Verdict.CONTINUE,
    Question.DONE: Verdict.CONTINUE,
    Question.BEGIN: Verdict.KILL,
    Question.READY: Verdict.KILL,
}
"""The answers for an unknown migration: the process stays on the source. All else is refused."""


def parse_request(data: bytes) -> tuple[Question, int, str]:
    """Return a request's kind, number and migration ID, or raise ProtocolError."""
    if len(data) != _REQUEST.size:
        raise ProtocolError(f"a question of {len(data)} bytes")
    question, number, move = _REQUEST.unpack(data)
    try:
        return Question(question), number, move.rstrip(b"\0").decode("ascii")
    except ValueError as error:
        raise ProtocolError(f"question {question} about {move!r}") from error


class Barrier:
    """Serves the plugin's socket, and passes each request to the handler of its migration."""

    def __init__(self, path: Path = SOCKET) -> None:
        self._path = path
        self.moves: dict[str, Asked] = {}
        """The handler of each migration that this node knows."""

    async def run(self) -> None:
        """Serve until cancelled."""
        self._path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as server:
            server.bind(os.fspath(self._path))
            self._path.chmod(0o600)
            server.listen(BACKLOG)
            async with asyncio.TaskGroup() as group:
                while True:
                    connection, _ = await accept(server)
                    attend(group, connection, self._attend(connection))

    async def ask(self, question: Question, number: int, move: str, asker: int) -> PluginAnswer:
        """Return the answer to a request of process `asker`."""
        if asked := self.moves.get(move):
            return await asked(question, number, asker)
        logger.warning("the request %s is for an unknown migration, %r", question.name, move)
        return PluginAnswer(_UNKNOWN.get(question, Verdict.REFUSED))

    async def _attend(self, connection: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with connection:
            try:
                question, number, move = parse_request(await loop.sock_recv(connection, 4096))
                answer = await self.ask(question, number, move, read_peer(connection).pid)
                await self._send(connection, answer)
            except (ProtocolError, OSError) as error:
                logger.warning("a request of the CRIU plugin failed: %s", error)
            except Exception:
                # The plugin asks again, or its migration has ended.
                logger.exception("a request of the CRIU plugin failed")

    async def _send(self, connection: socket.socket, answer: PluginAnswer) -> None:
        fds = [answer.fd] if answer.fd >= 0 else []
        try:
            socket.send_fds(connection, [answer.pack()], fds)
        finally:
            for fd in fds:
                await close_by_thread(fd)

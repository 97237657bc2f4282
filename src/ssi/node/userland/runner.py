# SPDX-License-Identifier: GPL-2.0-or-later
"""Commands that users of any node run here, as themselves (`onall`)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from signal import NSIG
from typing import Annotated

from ssi.common import frames
from ssi.common.errors import ProtocolError
from ssi.common.wire import CHUNK, Record
from ssi.node.cluster.ics.ics import Call, Request
from ssi.node.userland.command import Command, start_in_userland
from ssi.node.userland.launcher import Launcher, Program

NOT_EXECUTABLE, NOT_FOUND = 126, 127  # as a shell has it

STDIN_WINDOW = frames.MAX_FRAME
"""Bytes of standard input that may be under way before the command has taken them."""

Id = Annotated[int, range(2**32 - 1)]
Status = Annotated[int, range(256)]


class RunCommand(Request[Status], kind="run"):
    """Runs a command to its end; `request` is the first piece of an encoded frames.Call."""

    uid: Id
    gid: Id
    groups: Sequence[Id]
    request: bytes


class Piece(Record):
    """A further piece of a request."""

    request: bytes


class ToCommand(Record):
    """A signal, or else input; no bytes end the input."""

    stdin: bytes = b""
    signal: Annotated[int, range(1, NSIG)] | None = None


class FromCommand(Record):
    """Output, or the number of input bytes that the command has taken."""

    stdout: bytes = b""
    stderr: bytes = b""
    used: Annotated[int, range(STDIN_WINDOW + 1)] = 0


def split_request(request: bytes) -> tuple[bytes, list[Piece]]:
    """Return a request's first piece, which goes with the call, and the parts that follow."""
    starts = range(CHUNK, len(request), CHUNK)
    return request[:CHUNK], [Piece(request[start : start + CHUNK]) for start in starts]


async def receive_request(call: Call, request: bytes) -> frames.Call:
    """Return the request that begins with the piece `request`, or raise ProtocolError."""
    length = frames.parse_length(request[: frames.LENGTH.size])
    while len(request) < frames.LENGTH.size + length:
        if (part := await call.receive(Piece)) is None:
            raise ProtocolError("the request has no end")
        request += part.request
    return frames.parse_call(request[frames.LENGTH.size :])


async def run_command(launcher: Launcher, run: RunCommand, call: Call) -> int:
    """Run one command to its end; answer its status. Cancellation hangs up on the command."""
    request = await receive_request(call, run.request)
    program = Program(
        request.argv, request.environment, request.cwd, run.uid, run.gid, run.groups,
        request.umask,
    )  # fmt: skip
    start = start_in_userland(launcher, program)

    async def send(name: str, data: bytes) -> None:
        await call.send(FromCommand(stdout=data) if name == "stdout" else FromCommand(stderr=data))

    async def send_used(count: int) -> None:
        await call.send(FromCommand(used=count))

    command = Command(send, send_used)
    relaying = asyncio.create_task(_relay_input(call, command))
    try:
        return await command.run(start)
    except OSError as error:
        await send("stderr", f"{error.filename}: {error.strerror}\n".encode())
        return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
    finally:
        relaying.cancel()


async def _relay_input(call: Call, command: Command) -> None:
    """Pass on input and signals."""
    while (part := await call.receive(ToCommand)) is not None:
        if part.signal:
            command.kill(part.signal)
        else:
            command.feed(part.stdin)

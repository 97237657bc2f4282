# SPDX-License-Identifier: GPL-2.0-or-later
"""A command that runs in a node for a program of the host that has an event loop."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence

from ssi.common import packets, wire
from ssi.common.changes import Credit
from ssi.common.errors import SsiError
from ssi.common.line import Line
from ssi.common.packets import Kind, Packet, Used
from ssi.common.wire import Message
from ssi.host.cluster.client.asking import connect
from ssi.host.cluster.client.remote import Answers, make_request, show_notice
from ssi.host.cluster.spec import ClusterPlace

Notice = Callable[[Packet], None]

MAX_ERRORS = 4096
"""Bytes of standard error that make the message of a command that failed."""


class Running:
    """The host's end of one command."""

    def __init__(self, line: Line, name: str, notice: Notice | None) -> None:
        self._line = line
        self._name = name
        self._notice = notice
        self._credit = Credit(packets.WINDOW)

    async def type(self, data: bytes) -> None:
        """Give the command input; waits while the command does not read."""
        for start in range(0, len(data), packets.CHUNK):
            chunk = data[start : start + packets.CHUNK]
            await self._credit.take(len(chunk))
            self._line.write(Packet(Kind.STDIN, 0, chunk).encode())

    def resize(self, rows: int, columns: int) -> None:
        """Set the size of the command's terminal."""
        self._line.write(packets.encode_numbers(Kind.SIZE, rows, columns))

    async def read(self) -> AsyncIterator[bytes]:
        """Yield the standard output. Raises SsiError if the command fails or the node dies."""
        answers, errors = Answers(), b""
        used = {kind: Used(kind, self._line.write) for kind in (Kind.STDOUT, Kind.STDERR)}
        while True:
            for packet in answers.feed(await self._line.read()):
                match packet.kind:
                    case Kind.STDOUT:
                        yield packet.data
                    case Kind.STDERR:
                        errors = (errors + packet.data)[-MAX_ERRORS:]
                    case Kind.CREDIT:
                        self._credit.add(packets.parse_numbers(packet)[1])
                    case Kind.NOTICE if self._notice:
                        self._notice(packet)
                    case Kind.ENDED:
                        self._check(wire.decode(packet.data), errors)
                        return
                if packet.kind in used:
                    used[packet.kind].add(len(packet.data))

    def _check(self, ended: Message, errors: bytes) -> None:
        wire.raise_error(ended)
        if (status := ended.get("status")) != 0:
            reason = errors.decode(errors="replace").strip() or ended.get("why")
            raise SsiError(str(reason or f"{self._name} ended with status {status}"))


@contextlib.asynccontextmanager
async def running(
    place: ClusterPlace,
    node: int,
    argv: Sequence[str],
    *,
    terminal: Message | None = None,
    notice: Notice | None = None,
) -> AsyncIterator[Running]:
    """Run `argv` on `node`; the command gets SIGHUP when the block ends.

    Only a command with a `terminal` (rows, columns, name) has input.
    """
    how: Message = {"ramdisk": False, "counted": False}
    async with connect(place) as line:
        line.post(make_request(node))
        line.write(packets.encode_run(argv, {**how, "terminal": terminal} if terminal else how))
        if not terminal:
            line.write(Packet(Kind.STDIN, 0, b"").encode())
        yield Running(line, argv[0], notice)


async def collect_output(place: ClusterPlace, node: int, argv: Sequence[str]) -> bytes:
    """Run `argv` on `node`; return its output, or raise SsiError."""
    async with running(place, node, argv, notice=show_notice) as command:
        return b"".join([data async for data in command.read()])

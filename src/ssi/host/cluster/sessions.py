# SPDX-License-Identifier: GPL-2.0-or-later
"""Between a user's terminal and a node: commands (`ssi exec`) and consoles (`ssi console`).

The supervisor only forwards bytes. The node and the client do the flow control themselves
(common.packets), so a client that does not read stops its own command and nothing else.
"""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
import signal
from typing import Any

from ssi.common import packets, wire
from ssi.common.errors import NodeLost, ProtocolError
from ssi.common.hostmessages import ConsoleSize, StreamMark
from ssi.common.line import Line
from ssi.common.packets import Kind, Packet
from ssi.host.cluster.member import Member
from ssi.host.cluster.requests import Attach, ConsoleInput, ConsoleOutput, ConsoleSeen, Exec
from ssi.host.cluster.streamline import StreamLine
from ssi.host.cluster.supervisor import Supervisor
from ssi.host.uml.console import BEHIND


@dataclasses.dataclass(frozen=True, slots=True)
class _Running:
    """A command that runs for a client."""

    node: int
    client: Line
    ended: asyncio.Future[None]


class Commands:
    """Commands that run in nodes for clients."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._numbers = itertools.count(1)
        self._running: dict[int, _Running] = {}
        self._lines: dict[int, StreamLine] = {}
        supervisor.dispatcher.on(StreamMark, self._on_mark)
        supervisor.on_daemon_end = self._lose

    def _line_of(self, member: Member) -> StreamLine:
        line = self._lines.get(member.number)
        if line is None or line.member is not member:
            line = self._lines[member.number] = StreamLine(member, self._on_packet, self._lose)
        return line

    def _on_mark(self, message: StreamMark, member: Member) -> None:
        self._line_of(member).begin(message.mark.encode())

    def _on_packet(self, member: Member, packet: Packet) -> None:
        running = self._running.get(packet.number)
        if running is None or running.node != member.number or running.ended.done():
            return  # the command's client has gone
        running.client.write(packet.encode())
        if packet.kind is Kind.ENDED:
            running.ended.set_result(None)

    def _lose(self, node: int) -> None:
        if node in self._lines:
            self._lines[node].pause()
        for running in self._running.values():
            if running.node == node and not running.ended.done():
                error = NodeLost(f"node{node} was lost while the command ran")
                lost = packets.encode_object(Kind.ENDED, wire.error_message(error))
                running.client.write(lost)
                running.ended.set_result(None)

    async def run(self, request: Exec, client: Line) -> None:
        """Run a client's command to its end. Behind the request both sides send packets."""
        node = request.node
        try:
            line = self._line_of(self._supervisor.find(node))
        except NodeLost as error:
            client.write(packets.encode_object(Kind.ENDED, wire.error_message(error)))
            return
        number = next(self._numbers) % 2**32
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._running[number] = _Running(node, client, ended)
        forwarding = asyncio.create_task(_pass_on(client, line, number))
        waited: set[asyncio.Future[Any]] = {ended, forwarding}
        try:
            await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
            if not ended.done():
                # The client is gone: the command gets SIGHUP, as after a terminal's hangup.
                line.send(packets.encode_numbers(Kind.SIGNAL, signal.SIGHUP, number=number))
                forwarding.result()
        finally:
            forwarding.cancel()
            del self._running[number]


def send_packet_notice(client: Line, text: str) -> None:
    """Send a notice about the cluster to the client of a command."""
    client.write(packets.encode_object(Kind.NOTICE, {"text": text}))


async def _pass_on(client: Line, line: StreamLine, number: int) -> None:
    parser = packets.Parser()
    runs = False
    while data := await client.read():
        for packet in parser.feed(data):
            line.send(packet._replace(number=number).encode())
            runs |= packet.kind is Kind.RUN
    if not runs:
        raise ProtocolError("the request names no command")


async def run_console(supervisor: Supervisor, request: Attach, client: Line) -> dict[str, Any]:
    """Connect `client` with a node's console until the client leaves or the node dies."""
    node = request.node
    member = supervisor.find(node)
    console = member.virtual.console
    behind = 0

    def show(data: bytes) -> None:
        nonlocal behind
        if behind + len(data) <= BEHIND:
            behind += len(data)
            client.post(ConsoleOutput(data))

    async def listen() -> None:
        nonlocal behind
        async for message in client.messages():
            if typed := ConsoleInput.match(message):
                console.type(typed.data)
            elif size := ConsoleSize.match(message):
                member.virtual.line.post(size)
            elif seen := ConsoleSeen.match(message):
                behind = max(0, behind - seen.bytes)

    if request.past and console.past:
        show(console.past)
    console.watchers.add(show)
    listening = asyncio.create_task(listen())
    lost = asyncio.create_task(
        supervisor.changes.wait_for(lambda: supervisor.members.get(node) is not member)
    )
    try:
        await asyncio.wait({listening, lost}, return_when=asyncio.FIRST_COMPLETED)
        return {"lost": lost.done(), "reboots": member.going == "reboot"}
    finally:
        console.watchers.discard(show)
        listening.cancel()
        lost.cancel()

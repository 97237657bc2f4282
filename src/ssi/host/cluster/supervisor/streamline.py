# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's end of the serial line that carries the streams of a node's commands (`ssi exec`).

The supervisor only forwards bytes. The node and the client do the flow control themselves
(common.packets), so a client that does not read stops its own command and nothing else.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import signal

from ssi.common import packets, wire
from ssi.common.errors import NodeLost, ProtocolError
from ssi.common.hostmessages import ResetStreams
from ssi.common.line import Line
from ssi.common.packets import MARK_BYTES, Kind, Packet, Parser
from ssi.host.nodes.node import VirtualNode

logger = logging.getLogger(__name__)


class PacketRelay:
    """Forwards packets between the commands of one node and their clients."""

    def __init__(self, node: VirtualNode) -> None:
        self._node = node
        self._parser = Parser()
        self._synchronized = False
        self._waiting: list[bytes] = []
        """Packets that are queued until the node listens."""
        self._listening: asyncio.Task[None] | None = None
        self._numbers = itertools.count(1)
        self._running: dict[int, tuple[Line, asyncio.Future[None]]] = {}
        """The client of each command and a future for its exit, by the command's number."""
        self._spared: set[int] = set()

    def spare(self) -> None:
        """Let the commands that run now outlive their clients."""
        self._spared = set(self._running)

    def begin(self, mark: bytes) -> None:
        """Synchronise the line: both ends parse only the bytes after `mark`."""
        self._parser.skip_to(mark)
        self._node.streams.write(mark)
        if self._listening is None:
            self._listening = asyncio.create_task(self._listen())
        self._node.streams.write(b"".join(self._waiting))
        self._waiting.clear()
        self._synchronized = True

    def lose(self) -> None:
        """Fail all commands, and queue outgoing packets until the node sends a new mark."""
        self._synchronized = False
        self._parser.skip_to(os.urandom(MARK_BYTES))
        error = NodeLost(f"node{self._node.number} was lost while the command ran")
        for client, ended in self._running.values():
            if not ended.done():
                send_loss(client, error)
                ended.set_result(None)

    async def run(self, client: Line) -> None:
        """Run a client's command until it exits."""
        number = next(self._numbers) % 2**32
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._running[number] = client, ended
        forwarding = asyncio.create_task(self._pass_on(client, number))
        try:
            await asyncio.wait({ended, forwarding}, return_when=asyncio.FIRST_COMPLETED)
            if not ended.done() and number not in self._spared:
                # The client is gone: the command gets SIGHUP, as after a terminal's hangup.
                self._send(packets.encode_numbers(Kind.SIGNAL, signal.SIGHUP, number=number))
                forwarding.result()
        finally:
            forwarding.cancel()
            del self._running[number]

    async def _pass_on(self, client: Line, number: int) -> None:
        parser = Parser()
        runs = False
        while data := await client.read():
            for packet in parser.feed(data):
                self._send(packet._replace(number=number).encode())
                runs |= packet.kind is Kind.RUN
        if not runs:
            raise ProtocolError("the request contains no command")

    def _send(self, data: bytes) -> None:
        if self._synchronized:
            self._node.streams.write(data)
        else:
            self._waiting.append(data)

    async def _listen(self) -> None:
        while data := await self._node.streams.read():
            try:
                for packet in self._parser.feed(data):
                    self._deliver(packet)
            except ProtocolError as error:
                logger.warning("rejected a message from node%d: %s", self._node.number, error)
                self.lose()
                self._node.line.post(ResetStreams())

    def _deliver(self, packet: Packet) -> None:
        if packet.number not in self._running:
            return  # the command's client has disconnected
        client, ended = self._running[packet.number]
        if not ended.done():
            client.write(packet.encode())
            if packet.kind is Kind.ENDED:
                ended.set_result(None)


def send_loss(client: Line, error: NodeLost) -> None:
    """Send the client of a command the last packet, with an error."""
    client.write(packets.encode_object(Kind.ENDED, wire.error_message(error)))


def send_packet_notice(client: Line, text: str) -> None:
    """Send a message about the cluster to the client of a command."""
    client.write(packets.encode_object(Kind.NOTICE, {"text": text}))

# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's end of the serial line that carries the streams of a node's commands."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable

from ssi.common.errors import ProtocolError
from ssi.common.hostmessages import ResetStreams
from ssi.common.packets import MARK_BYTES, Packet, Parser
from ssi.host.cluster.member import Member

logger = logging.getLogger(__name__)


class StreamLine:
    """Sends packets to a node, and delivers the node's packets."""

    def __init__(
        self,
        member: Member,
        on_packet: Callable[[Member, Packet], None],
        lose: Callable[[int], None],
    ) -> None:
        """`lose` is called with the node's number after invalid data, and pauses the line."""
        self.member = member
        self._line = member.virtual.streams
        self._on_packet = on_packet
        self._lose = lose
        self._parser = Parser()
        self._synchronized = False
        self._waiting: list[bytes] = []
        """Packets that are pending until the node listens."""
        self._listening: asyncio.Task[None] | None = None

    def begin(self, mark: bytes) -> None:
        """Start the line: both ends parse the bytes after `mark`."""
        self._parser.skip_to(mark)
        self._line.write(mark)
        if self._listening is None:
            self._listening = asyncio.create_task(self._listen())
        self._line.write(b"".join(self._waiting))
        self._waiting.clear()
        self._synchronized = True

    def send(self, data: bytes) -> None:
        """Send whole packets."""
        if self._synchronized:
            self._line.write(data)
        else:
            self._waiting.append(data)

    async def _listen(self) -> None:
        while data := await self._line.read():
            try:
                packets = self._parser.feed(data)
            except ProtocolError as error:
                logger.warning("refused from node%d: %s", self.member.number, error)
                self._lose(self.member.number)
                self.member.virtual.line.post(ResetStreams())
                continue
            for packet in packets:
                self._on_packet(self.member, packet)

    def pause(self) -> None:
        """Queue outgoing packets until the node sends a new mark."""
        self._synchronized = False
        self._parser.skip_to(os.urandom(MARK_BYTES))

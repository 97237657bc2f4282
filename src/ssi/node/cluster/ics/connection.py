# SPDX-License-Identifier: GPL-2.0-or-later
"""One TCP connection between two daemons: options, hello, messages, end."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.ics.hello import Hello, parse_hello
from ssi.node.cluster.ics.lines import Lines, secure
from ssi.node.cluster.ics.parts import render

HELLO_S = 10.0
"""Time for TLS and hello."""

SILENCE_S = 20
"""A peer that acknowledges nothing for so long is cut off, dead or not."""

LINGER_S = 2.0
MAX_WHY = 400

Take = Callable[[Message, int], None]
"""Takes a message and its size; raises ProtocolError for an unexpected message."""


def set_options(connection: socket.socket) -> None:
    """Have the kernel send at once, and notice a peer that has gone without a word."""
    for level, option, value in (
        (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, SILENCE_S // 4),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, SILENCE_S // 4),
        (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
        (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_S * 1000),
    ):
        connection.setsockopt(level, option, value)


class Connection:
    """A connection whose TLS is done."""

    def __init__(self, connection: socket.socket) -> None:
        self.address = str(connection.getpeername()[0])
        self._lines = Lines(connection)
        self.post = self._lines.post
        self.drain = self._lines.drain
        self.drop = self._lines.close

    @classmethod
    async def accept(cls, come: socket.socket, context: ssl.SSLContext | None) -> Connection:
        """Return the connection over `come`; raises OSError (TLS errors are such)."""
        return await cls._begin(come, context, comes=True)

    @classmethod
    async def open(
        cls, own: socket.socket, address: tuple[str, int], context: ssl.SSLContext | None
    ) -> Connection:
        """Connect the bound socket `own` with `address`; raises OSError."""
        try:
            own.setblocking(False)
            await asyncio.get_running_loop().sock_connect(own, address)
        except BaseException:
            own.close()
            raise
        return await cls._begin(own, context, comes=False)

    @classmethod
    async def _begin(
        cls, connection: socket.socket, context: ssl.SSLContext | None, *, comes: bool
    ) -> Connection:
        try:
            set_options(connection)
            if context:
                connection = await secure(connection, context, comes=comes)
            return cls(connection)
        except BaseException:
            connection.close()
            raise

    def greet(self, hello: Hello) -> None:
        """Send this node's hello."""
        self.post(wire.encode(hello.message()))

    async def receive_hello(self) -> Hello:
        """Return the peer's hello; raises ProtocolError."""
        line = await self._lines.receive()
        if line is None:
            raise ProtocolError("the peer ended the connection instead of a hello")
        return parse_hello(wire.decode(line))

    async def run(self, take: Take, *, answers: bool) -> None:
        """Hand each message to `take` until the end; raises ProtocolError for a wrong message.

        The side that `answers` stops reading while the peer does not read the answers. The calling
        side always reads, or the two sides could wait for each other.
        """
        await self._lines.run(lambda line: take(wire.decode(line), len(line)), polite=answers)

    async def refuse(self, why: object) -> None:
        """Send the reason for a refusal, and close the connection."""
        self.post(render("refused", why=str(why)[:MAX_WHY]))
        try:
            await wait_at_most(LINGER_S, self._lines.finish())
        finally:
            self.drop()

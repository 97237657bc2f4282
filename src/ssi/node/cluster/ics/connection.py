# SPDX-License-Identifier: GPL-2.0-or-later
"""One ICS connection between two daemons: its TCP options, its hello exchange and its messages."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.wire import Message
from ssi.node.base.smallfiles import on_failure
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.ics.known import IcsHello, parse_hello
from ssi.node.cluster.ics.lines import Lines, secure
from ssi.node.cluster.ics.parts import render

HELLO_S = 10.0
"""Time for TLS and hello."""

SILENCE_S = 20
"""A peer that acknowledges nothing for this long is disconnected, even if it is alive."""

LINGER_S = 2.0
MAX_WHY = 400

Take = Callable[[Message, int], None]
"""Handles a message and its size; raises ProtocolError for an unexpected message."""


def set_options(connection: socket.socket, slack: int = 1) -> None:
    """Make the kernel send without delay, and detect a peer that has silently disappeared."""
    for level, option, value in (
        (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        # Idle nodes exchange their loads more often, so those connections need no probe.
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, slack * SILENCE_S // 2),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, slack * SILENCE_S // 10),
        (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 5),
        (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, slack * SILENCE_S * 1000),
    ):
        connection.setsockopt(level, option, value)


class TlsConnection(Lines):
    """An ICS connection that has completed its TLS handshake."""

    @classmethod
    async def begin(
        cls,
        connection: socket.socket,
        context: ssl.SSLContext | None,
        *,
        comes: bool,
        slack: int = 1,
    ) -> TlsConnection:
        """Take over a connected socket; raises OSError, which includes TLS errors."""
        with on_failure(connection.close):
            set_options(connection, slack)
            return cls(await secure(connection, context, comes=comes) if context else connection)

    def greet(self, hello: IcsHello) -> None:
        """Send this node's hello."""
        self.post(wire.encode(hello.message()))

    async def receive_hello(self) -> IcsHello:
        """Return the peer's hello; raises ProtocolError."""
        line = await self.receive()
        if line is None:
            raise ProtocolError("the peer closed the connection instead of sending a hello")
        return parse_hello(wire.decode(line))

    async def take_messages(self, take: Take, *, answers: bool) -> None:
        """Hand each message to `take` until the end; raises ProtocolError for a wrong message.

        The side that `answers` stops reading while the peer does not read the answers. The calling
        side always reads, or the two sides could wait for each other.
        """
        await self.run(lambda line: take(wire.decode(line), len(line)), polite=answers)

    async def refuse(self, why: object) -> None:
        """Send the reason for a refusal, and give the peer time to read it before a close."""
        self.post(render("refused", why=str(why)[:MAX_WHY]))
        await wait_at_most(LINGER_S, self.finish())

# SPDX-License-Identifier: GPL-2.0-or-later
"""A channel is a WebSocket on which the server waits until the page has used each message.

So a page that sleeps, or a slow network, fills no buffer and gets no stale pictures afterwards.
"""

from __future__ import annotations

import asyncio

from starlette.websockets import WebSocket, WebSocketDisconnect

from ssi.common import wire
from ssi.common.wire import Message


class PageChannel:
    """The server's end. Methods raise WebSocketDisconnect when the page has gone."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket
        self._used = asyncio.Event()

    async def send(self, data: Message | bytes) -> None:
        """Send, and wait until the page has used `data`; another task must `receive` meanwhile."""
        self._used.clear()
        if isinstance(data, bytes):
            await self._socket.send_bytes(data)
        else:
            await self._socket.send_text(wire.encode(data).decode())
        await self._used.wait()

    async def receive(self) -> Message:
        """Return the page's next message; raises ProtocolError."""
        while True:
            frame = await self._socket.receive()
            if frame["type"] == "websocket.disconnect":
                raise WebSocketDisconnect
            message = wire.decode((frame.get("text") or "").encode())
            if "used" not in message:
                return message
            self._used.set()

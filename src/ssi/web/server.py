# SPDX-License-Identifier: GPL-2.0-or-later
"""The HTTP server of `ssi web`. Its files are public; channels and actions need the secret."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, HTTPConnection, Request
from starlette.responses import Response
from starlette.routing import Mount, Route, WebSocketRoute
from starlette.staticfiles import StaticFiles
from starlette.websockets import WebSocket, WebSocketDisconnect

from ssi.common import wire
from ssi.common.errors import Denied, ProtocolError, SsiError
from ssi.common.wire import Message
from ssi.host.cluster.client.access import HostAccess
from ssi.monitor.actions import Action, perform
from ssi.web.authentication import Authenticator
from ssi.web.channel import PageChannel
from ssi.web.logs import serve_logs
from ssi.web.state import serve_state
from ssi.web.terminals import serve_console, serve_shell

STATIC = Path(__file__).parent / "static"

CHANNELS = {
    "picture": serve_state,
    "logs": serve_logs,
    "shell": serve_shell,
    "console": serve_console,
}

HEADERS = [
    # xterm.js writes styles into the page.
    (
        "Content-Security-Policy",
        "default-src 'self'; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'",
    ),
    ("X-Content-Type-Options", "nosniff"),
    ("Cache-Control", "no-cache"),
]

JSON = "application/json"
MAX_MESSAGE = 64 * 1024
HELLO_S = 10.0
ASLEEP_S = 3600.0
"""How long a shell survives a browser that does not answer."""


class Website:
    """The Starlette application that serves one cluster."""

    def __init__(self, access: HostAccess, authenticator: Authenticator) -> None:
        self._access = access
        self._authenticator = authenticator
        self.app = Starlette(
            routes=[
                WebSocketRoute("/{anywhere:path}", self._open_channel),
                Route("/action", self._act, methods=["POST"]),
                Mount("/", StaticFiles(directory=STATIC, html=True)),
            ]
        )

    async def _admit(self, connection: HTTPConnection, message: Message) -> None:
        # A browser lets any page open a WebSocket or post a form, but reports that page's origin.
        origin, host = connection.headers.get("origin"), connection.headers.get("host")
        if origin not in {None, f"http://{host}", f"https://{host}"}:
            raise Denied(f"a page of {origin} may not use the server at {host}")
        await self._authenticator.admit(
            connection.client.host if connection.client else "", message
        )

    async def _open_channel(self, websocket: WebSocket) -> None:
        await websocket.accept()
        channel = PageChannel(websocket)
        with contextlib.suppress(WebSocketDisconnect, TimeoutError):
            try:
                async with asyncio.timeout(HELLO_S):
                    hello = await channel.receive()
                    await self._admit(websocket, hello)
                await CHANNELS[wire.get_word(hello, "open", CHANNELS)](self._access, channel, hello)
            except SsiError as error:
                await websocket.send_json(wire.error_message(error))
            await websocket.close()

    async def _act(self, request: Request) -> Response:
        """Perform an action completely, even if the page is closed meanwhile."""
        try:
            message = await _read_body(request)
            await self._admit(request, message)
            text = await perform(self._access, wire.load(Action, message))
        except SsiError as error:
            status = {Denied: 403, ProtocolError: 400}.get(type(error), 409)
            return Response(wire.encode(wire.error_message(error)), status, media_type=JSON)
        return Response(wire.encode({"message": text}), media_type=JSON)


async def _read_body(request: Request) -> Message:
    body = b""
    try:
        async with asyncio.timeout(HELLO_S):
            async for part in request.stream():
                if len(body := body + part) > MAX_MESSAGE:
                    raise ProtocolError("the request is too long")
    except (ClientDisconnect, TimeoutError) as error:
        raise ProtocolError("the request is incomplete") from error
    return wire.decode(body)


def make_server(site: Website, cert: Path | None, key: Path | None) -> uvicorn.Server:
    """Return the server, with TLS if there is a `cert`; raises SsiError."""
    if not (STATIC / "xterm").is_dir():
        raise SsiError(
            "xterm.js is missing from this installation of ssi",
            hint="run `make setup`, or install ssi again",
        )
    config = uvicorn.Config(
        site.app,
        ssl_certfile=cert,
        ssl_keyfile=key,
        headers=HEADERS,
        server_header=False,
        proxy_headers=False,
        lifespan="off",
        log_level="warning",
        ws="websockets-sansio",
        ws_max_size=MAX_MESSAGE,
        ws_ping_timeout=ASLEEP_S,
        ws_per_message_deflate=False,
        timeout_graceful_shutdown=3,
    )
    try:
        config.load()
    except OSError as error:
        raise SsiError(
            f"{cert}: cannot load the certificate and its key: {error.strerror}"
        ) from error
    return uvicorn.Server(config)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The data connection of a migration: a plain TCP stream outside ICS that CRIU can write to.

The receiving ssid listens for this one connection. The sending ssid connects from a reserved port,
and presents a credential that it received through ICS. The data is unencrypted, like the blocks and
locks of the root file system.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import logging
import secrets
import socket
from typing import Annotated

from ssi.common.wire import Record
from ssi.node.base.accepting import accept
from ssi.node.base.smallfiles import on_failure
from ssi.node.base.waiting import time_limit
from ssi.node.cluster.ics.connection import set_options
from ssi.node.cluster.ics.endpoints import Endpoints

logger = logging.getLogger(__name__)

CONNECT_S = 60.0
"""An overloaded ssid can be more than 10 s late. The ICS call that the connection belongs to
reports a lost node earlier."""
TOKEN = 32
BACKLOG = 16
UNDERWAY = 64 * 1024 * 1024
"""The most bytes in flight. CRIU sends 26 MB, and reads as much again while these bytes travel. The
bytes are the process's own pages, not copies."""

_SO_SNDBUFFORCE = 32
"""From asm-generic/socket.h; the socket module lacks this constant."""


class Address(Record):
    """The port and credential with which the other node connects to a `Landing`."""

    port: Annotated[int, range(1, 2**16)]
    token: bytes


class Landing:
    """A listener that accepts one data connection from one node."""

    def __init__(self, own: int, other: int, endpoints: Endpoints | None = None) -> None:
        """Raises OSError."""
        self._other = other
        self._endpoints = endpoints or Endpoints()
        self._token = secrets.token_bytes(TOKEN)
        self._listener = socket.create_server((self._endpoints.address(own), 0), backlog=BACKLOG)
        self._listener.setblocking(False)

    def describe(self) -> Address:
        """Return the port and the credential for the other node."""
        return Address(self._listener.getsockname()[1], self._token)

    async def accept(self) -> socket.socket:
        """Return the connection; raises TimeoutError, OSError."""
        async with time_limit(CONNECT_S, f"node{self._other} did not connect"):
            while True:
                come, (address, port) = await accept(self._listener)
                known = address == self._endpoints.address(self._other)
                # Any error of the connection is a refusal, which is logged below.
                with contextlib.suppress(OSError), on_failure(come.close):
                    if known and port in self._endpoints.sources and await self._has_token(come):
                        return come
                logger.warning("refused from %s: no migration expects this connection", address)
                come.close()

    async def _has_token(self, come: socket.socket) -> bool:
        set_options(come)
        token = b""
        while len(token) < TOKEN:
            data = await asyncio.get_running_loop().sock_recv(come, TOKEN - len(token))
            if not data:
                break
            token += data
        return hmac.compare_digest(token, self._token)

    def __enter__(self) -> Landing:
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.close()


async def connect(
    own: int, other: int, landing: Address, endpoints: Endpoints | None = None
) -> socket.socket:
    """Return a connection to the `Landing` that another node has described.

    Raises OSError, TimeoutError.
    """
    async with time_limit(CONNECT_S, f"node{other} did not accept a connection"):
        connection = await (endpoints or Endpoints()).connect(own, other, landing.port)
        with on_failure(connection.close):
            set_options(connection)
            await asyncio.get_running_loop().sock_sendall(connection, landing.token)
            # CRIU needs a blocking socket.
            connection.setblocking(True)
            # Within one node, these bytes would leave none of tcp_mem to the receiver.
            if own != other:
                with contextlib.suppress(PermissionError):  # only root may
                    connection.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, UNDERWAY)
    return connection

# SPDX-License-Identifier: GPL-2.0-or-later
"""Calls of a daemon to itself: the same messages without a connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.cluster.ics.client import Client
from ssi.node.cluster.ics.server import Handler, Server


class _Short:
    """An outlet to a receiver in this process."""

    def __init__(self) -> None:
        self.take: Callable[[Message, int], None] | None = None

    def post(self, line: bytes) -> None:
        """Hand `line` over in the loop's next turn."""
        asyncio.get_running_loop().call_soon(self._hand_over, line)

    def _hand_over(self, line: bytes) -> None:
        assert self.take
        self.take(wire.decode(line), len(line))

    async def drain(self) -> None:
        """Return at once: no line is under way for long."""


def ask_self(node: int, handlers: Mapping[str, Handler], group: asyncio.TaskGroup) -> Client:
    """Return a client that calls the `handlers` of this `node`."""
    there, back = _Short(), _Short()
    client = Client(there)
    there.take = Server(node, back, handlers, group).on_message
    back.take = client.on_message
    return client

# SPDX-License-Identifier: GPL-2.0-or-later
"""The channels of terminals: a shell of root in a node, and a node's console."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssi.common import wire
from ssi.common.errors import NodeLost
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.host.cluster.access import HostAccess
from ssi.host.cluster.client import connect
from ssi.host.cluster.running import running
from ssi.web.channel import Channel, race

SHELL = ("bash", "-i")
"""No login shell: the first login of root asks for a new password."""


def _read_size(message: Message) -> dict[str, int]:
    return {key: wire.get_int(message, key, 1, 10_000) for key in ("rows", "columns")}


async def _listen(
    channel: Channel, type_: Callable[[bytes], None], resize: Callable[..., None]
) -> None:
    while True:
        message = await channel.receive()
        if "keys" in message:
            type_(wire.get_text(message, "keys").encode(errors="replace"))
        else:
            resize(**_read_size(message))


async def serve_shell(access: HostAccess, channel: Channel, wishes: Message) -> None:
    """Run a shell until the shell ends or the page goes."""
    node = wire.get_int(wishes, "node", 1, MAX_NODE)
    terminal = {**_read_size(wishes), "name": "xterm-256color"}
    # The channel must go on receiving while the shell does not read a large paste.
    typed = asyncio.Queue[bytes]()
    async with running(access.place, node, SHELL, terminal=terminal) as shell:

        async def show() -> None:
            async for data in shell.read():
                await channel.send(data)

        async def type_() -> None:
            while True:
                await shell.type(await typed.get())

        await race(show(), type_(), _listen(channel, typed.put_nowait, shell.resize))


async def serve_console(access: HostAccess, channel: Channel, wishes: Message) -> None:
    """Attach to a console until the node ends or the page goes."""
    node = wire.get_int(wishes, "node", 1, MAX_NODE)
    async with connect(access.place) as line:

        def type_(data: bytes) -> None:
            line.post({"is": "type", "data": wire.put_bytes(data)})

        def resize(**size: int) -> None:
            line.post({"is": "size", **size})

        async def show() -> None:
            async for message in line.messages():
                wire.raise_error(message)
                if message.get("is") == "console":
                    data = wire.get_bytes(message, "data")
                    await channel.send(data)
                    line.post({"is": "seen", "bytes": len(data)})
            raise NodeLost(f"node{node} has ended")

        line.post({"do": "console", "node": node, "past": True})
        resize(**_read_size(wishes))
        await race(show(), _listen(channel, type_, resize))

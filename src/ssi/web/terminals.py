# SPDX-License-Identifier: GPL-2.0-or-later
"""The channels of terminals: a shell of root in a node, and a node's console."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssi.common import tools, wire
from ssi.common.errors import NodeLost
from ssi.common.hostmessages import ConsoleSize
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.host.cluster.client.access import HostAccess
from ssi.host.cluster.client.asking import connect
from ssi.host.cluster.client.running import running
from ssi.host.cluster.requests import Attach, ConsoleInput, ConsoleOutput, ConsoleSeen
from ssi.host.racing import race
from ssi.web.channel import Channel

SHELL = (*tools.SHELL, "-i")
"""No login shell: the first login of root asks for a new password."""


async def _listen(
    channel: Channel, type_: Callable[[bytes], None], resize: Callable[[int, int], None]
) -> None:
    while True:
        message = await channel.receive()
        if "keys" in message:
            type_(wire.get_text(message, "keys").encode(errors="replace"))
        else:
            size = wire.load(ConsoleSize, message)
            resize(size.rows, size.columns)


async def serve_shell(access: HostAccess, channel: Channel, options: Message) -> None:
    """Run a shell until the shell ends or the page goes."""
    node = wire.get_int(options, "node", 1, MAX_NODE)
    terminal = {**vars(wire.load(ConsoleSize, options)), "name": "xterm-256color"}
    # The channel must continue receiving while the shell does not read a large paste.
    typed = asyncio.Queue[bytes]()
    async with running(access.place, node, SHELL, terminal=terminal) as shell:

        async def show() -> None:
            async for data in shell.read():
                await channel.send(data)

        async def type_() -> None:
            while True:
                await shell.type(await typed.get())

        await race(show(), type_(), _listen(channel, typed.put_nowait, shell.resize))


async def serve_console(access: HostAccess, channel: Channel, options: Message) -> None:
    """Attach to a console until the node ends or the page goes."""
    node = wire.get_int(options, "node", 1, MAX_NODE)
    async with connect(access.place) as line:

        def type_(data: bytes) -> None:
            line.post(ConsoleInput(data))

        def resize(rows: int, columns: int) -> None:
            line.post(ConsoleSize(rows, columns))

        async def show() -> None:
            async for message in line.messages():
                wire.raise_error(message)
                if output := ConsoleOutput.match(message):
                    await channel.send(output.data)
                    line.post(ConsoleSeen(len(output.data)))
            raise NodeLost(f"node{node} has ended")

        line.post(Attach(node, past=True))
        line.post(wire.load(ConsoleSize, options))
        await race(show(), _listen(channel, type_, resize))

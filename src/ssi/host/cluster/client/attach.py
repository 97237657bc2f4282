# SPDX-License-Identifier: GPL-2.0-or-later
"""This terminal attached to a node's console."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import os
import signal

from ssi.common.hostmessages import ConsoleSize
from ssi.common.line import Line
from ssi.common.wire import Message
from ssi.host.cluster.client.asking import connect, converse
from ssi.host.cluster.requests import Attach, ConsoleInput, ConsoleOutput, ConsoleSeen
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.terminal import raw_terminal

DETACH = b"\x1d"
"""Ctrl-], as telnet(1) has it."""


class _ConsoleSession:
    def __init__(self, line: Line) -> None:
        self._line = line
        self.left = asyncio.Event()

    def on_message(self, message: Message) -> None:
        """Show the console's output."""
        if output := ConsoleOutput.match(message):
            rest = output.data
            while rest:
                rest = rest[os.write(1, rest) :]
            self._line.post(ConsoleSeen(len(output.data)))

    def type(self) -> None:
        """Send the typed input."""
        data = os.read(0, 4096)
        typed, detach, _ = data.partition(DETACH)
        if typed:
            self._line.post(ConsoleInput(typed))
        if detach or not data:
            asyncio.get_running_loop().remove_reader(0)
            self.left.set()

    def send_size(self) -> None:
        """Send the node this terminal's size."""
        with contextlib.suppress(OSError):
            size = os.get_terminal_size(0)
            if size.lines and size.columns:  # a serial line has no size
                self._line.post(ConsoleSize(size.lines, size.columns))


class ConsoleEnd(enum.Enum):
    """The reason why a console session ended."""

    LEFT = enum.auto()
    LOST = enum.auto()
    REBOOTS = enum.auto()


async def _attach(place: ClusterPlace, node: int) -> ConsoleEnd:
    loop = asyncio.get_running_loop()
    async with connect(place) as line:
        session = _ConsoleSession(line)
        request = Attach(node, past=True)
        talking = asyncio.create_task(converse(line, request, session.on_message))
        leaving = asyncio.create_task(session.left.wait())
        loop.add_signal_handler(signal.SIGWINCH, session.send_size)
        try:
            await asyncio.sleep(0)  # the request first
            session.send_size()
            try:
                loop.add_reader(0, session.type)
            except PermissionError:  # a file, which epoll refuses because it is always readable
                while not session.left.is_set() and not talking.done():
                    session.type()
                    await asyncio.sleep(0)
            await asyncio.wait({talking, leaving}, return_when=asyncio.FIRST_COMPLETED)
            if not talking.done() or not talking.result().get("lost"):
                return ConsoleEnd.LEFT
            return ConsoleEnd.REBOOTS if talking.result().get("reboots") else ConsoleEnd.LOST
        finally:
            loop.remove_reader(0)
            talking.cancel()
            leaving.cancel()


def attach_console(place: ClusterPlace, node: int) -> ConsoleEnd:
    """Attach to the console of `node` until the user detaches or the node ends."""
    with raw_terminal():
        return asyncio.run(_attach(place, node))

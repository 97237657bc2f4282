# SPDX-License-Identifier: GPL-2.0-or-later
"""Simulated time, and the lines between the supervisor and its nodes or clients."""

import asyncio
import selectors

from ssi.common import wire


class _Clock(selectors.SelectSelector):
    now_s = 0.0

    def select(self, timeout=None):
        assert timeout is not None, "all tasks would wait for ever"
        self.now_s += timeout + 1e-7
        return []


class Loop(asyncio.SelectorEventLoop):
    """An event loop whose time jumps to the next timer."""

    def __init__(self):
        self._clock = _Clock()
        super().__init__(self._clock)

    def time(self):
        return self._clock.now_s


class Line:
    """The supervisor's end of a line. `post` is called with each message that it sends."""

    def __init__(self, post):
        self.post = post
        self._incoming = asyncio.Queue()

    def feed(self, message):
        """Send a message to the supervisor."""
        self._incoming.put_nowait(wire.decode(wire.encode(message)))

    def hang_up(self):
        self._incoming.put_nowait(None)

    async def send(self, message):
        self.post(message)

    async def receive(self):
        return await self._incoming.get()

    async def messages(self):
        while (message := await self.receive()) is not None:
            yield message

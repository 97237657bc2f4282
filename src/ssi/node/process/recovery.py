# SPDX-License-Identifier: GPL-2.0-or-later
"""The start of an ssid, as an event for all parts that keep records of processes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call, Handler


class Recovery:
    """Announces the start, and holds requests back until all parts have dealt with it.

    Each part loads the previous ssid's records when it is made. So no part depends on another's
    reaction, and the callbacks may run in any order. A node's first ssid simply finds no records.
    """

    def __init__(self, ics: Ics) -> None:
        self._ics = ics
        self._over = asyncio.Event()
        self.on_restart: list[Callable[[], None]] = []
        """Callbacks that bring records up to date."""
        self.chores: list[Callable[[], Awaitable[None]]] = []
        """Work that follows, all side by side."""

    async def announce(self) -> None:
        """Tell all parts that the launcher and the stand-ins have reported their children."""
        for callback in self.on_restart:
            callback()
        await asyncio.gather(*(chore() for chore in self.chores))
        self._over.set()

    async def wait(self) -> None:
        """Wait until the records match the processes."""
        await self._over.wait()

    def serve(self, *entries: tuple[str, Handler]) -> None:
        """Answer requests as Ics.serve does, but none before the recovery is over."""
        self._ics.serve(*((kind, self._hold_back(handler)) for kind, handler in entries))

    def _hold_back(self, handler: Handler) -> Handler:
        async def answer(call: Call) -> object:
            await self.wait()
            return await handler(call)

        return answer

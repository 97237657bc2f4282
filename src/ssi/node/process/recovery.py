# SPDX-License-Identifier: GPL-2.0-or-later
"""The start of an ssid, as an event for all parts that keep records."""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Awaitable, Callable

from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call, Handler


class Recovered(enum.Enum):
    """How much a new ssid has brought up to date, in this order."""

    PROCESSES = enum.auto()
    """The records match the processes."""
    ALL = enum.auto()
    """The porter is ready, and the unrecorded moves are undone. A killed copy may take long."""


class Recovery:
    """Announces the start, and holds requests back until the parts have dealt with it.

    Each part loads the previous ssid's records when it is made. So no part depends on another's
    reaction, and the callbacks may run in any order. A node's first ssid simply finds no records.
    """

    def __init__(self, ics: Ics) -> None:
        self._ics = ics
        self._reached = {stage: asyncio.Event() for stage in Recovered}
        self.on_restart: list[Callable[[], None]] = []
        """Callbacks that bring records up to date."""
        self.chores: dict[Recovered, list[Callable[[], Awaitable[None]]]] = {
            stage: [] for stage in Recovered
        }
        """The work that follows. The chores of one stage run side by side."""

    async def announce(self) -> None:
        """Tell all parts that the launcher and the stand-ins have reported their children."""
        for callback in self.on_restart:
            callback()
        for stage in Recovered:
            await asyncio.gather(*(chore() for chore in self.chores[stage]))
            self._reached[stage].set()

    async def wait(self, stage: Recovered) -> None:
        """Wait until the chores of a stage are done."""
        await self._reached[stage].wait()

    def serve(self, *entries: tuple[str, Handler], after: Recovered = Recovered.PROCESSES) -> None:
        """Answer requests as Ics.serve does, but none before the stage `after` is reached."""
        self._ics.serve(*((kind, self._hold_back(handler, after)) for kind, handler in entries))

    def _hold_back(self, handler: Handler, stage: Recovered) -> Handler:
        async def answer(call: Call) -> object:
            await self.wait(stage)
            return await handler(call)

        return answer

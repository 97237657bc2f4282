# SPDX-License-Identifier: GPL-2.0-or-later
"""Waiting for a condition that another task makes true."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Changes:
    """Waiting tasks recheck their conditions each time `notify` is called."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        """Wake all waiting tasks."""
        self._event.set()
        self._event = asyncio.Event()

    async def wait_for(self, true: Callable[[], bool]) -> None:
        """Wait until `true()` holds; check the condition now and after every change."""
        while not true():
            await self.wait()

    async def wait_within(self, timeout_s: float | None, true: Callable[[], bool]) -> bool:
        """Wait as `wait_for` does; return False if the time is up first."""
        try:
            async with asyncio.timeout(timeout_s):
                await self.wait_for(true)
        except TimeoutError:
            return False
        return True

    async def wait(self) -> None:
        """Wait for the next change."""
        await self._event.wait()

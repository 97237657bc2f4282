# SPDX-License-Identifier: GPL-2.0-or-later
"""Waiting for a condition that another task makes true."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class Changes:
    """Waiting tasks recheck their conditions each time `tell` is called."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def tell(self) -> None:
        """Wake all waiting tasks."""
        self._event.set()
        self._event = asyncio.Event()

    async def wait_for(self, true: Callable[[], bool]) -> None:
        """Wait until `true()` holds; check the condition now and after every change."""
        while not true():
            await self.wait()

    async def wait(self) -> None:
        """Wait for the next change."""
        await self._event.wait()

# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's event loop, which makes fewer system calls than Python's loop.

A virtual node reads its clock by a system call, and each turn of Python's loop reads the clock and
polls for events, while there is work to do as well. Here a timer may run out early, by as much time
as the turns took since the last poll for events.
"""

from __future__ import annotations

import asyncio
import selectors
import time

MOST_TURNS = 16
"""The loop polls for events after at most this many turns."""


class _Selector(selectors.EpollSelector):
    """Polls for events now and then."""

    def __init__(self) -> None:
        super().__init__()
        self._turns = 0
        self.now = time.monotonic()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Return the ready events; return no events at once if the loop has work to do."""
        if timeout is not None and timeout <= 0 and self._turns < MOST_TURNS:
            self._turns += 1
            return []
        self._turns = 0
        found = super().select(timeout)
        self.now = time.monotonic()
        return found


class Loop(asyncio.SelectorEventLoop):
    """Counts time from the last poll for events."""

    def __init__(self) -> None:
        self._events = _Selector()
        super().__init__(self._events)

    def time(self) -> float:
        """Return the time of the last poll, in seconds."""
        return self._events.now

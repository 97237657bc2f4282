# SPDX-License-Identifier: GPL-2.0-or-later
"""An asyncio event loop in virtual time, on which the ordinary supervisor runs unchanged.

Time passes only when the loop has nothing to do. The kernels and the test stand still whenever the
loop works, so its descriptors become ready in the same order in each run.
"""

from __future__ import annotations

import asyncio
import contextvars
import math
import selectors
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ssi.host.replay.settings import SECOND
from ssi.host.replay.simulation import Simulation

Idle = Callable[[int], None]
"""Lets some time pass, or blocks until the given descriptor, or another, is readable."""


class _Selector(selectors.EpollSelector):
    def __init__(self, idle: Idle) -> None:
        super().__init__()
        self._idle = idle
        self.has_callback = False

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        self.has_callback = timeout == 0
        while not ((events := super().select(0)) or self.has_callback):
            self._idle(self.fileno())
        return events


class VirtualLoop(asyncio.SelectorEventLoop):
    """A loop whose timers are those of a simulation."""

    def __init__(self, simulation: Simulation, idle: Idle) -> None:
        self._simulation = simulation
        self._waiter = _Selector(idle)
        super().__init__(self._waiter)

    def time(self) -> float:
        """Return the virtual time."""
        return self._simulation.seconds

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: object,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        """Set a timer. Unlike asyncio's own, timers for the same time run in a fixed order."""
        handle = asyncio.TimerHandle(when, callback, args, self, context)

        def run() -> None:
            if not handle.cancelled():
                callback(*args)

        def expire() -> None:
            self.call_soon(run, context=context)
            self._waiter.has_callback = True

        # Add a nanosecond, or rounding could leave `time()` before `when` for ever.
        due_ns = self._simulation.replay.epoch_ns + math.ceil(when * SECOND) + 1
        self._simulation.call_at(due_ns, expire)
        return handle

    def run_in_executor(
        self,
        executor: object,  # noqa: ARG002
        func: Callable[..., object],
        *args: object,
    ) -> asyncio.Future[Any]:
        """Run a function in a thread, while the loop and the virtual time stand still."""
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(func, *args)
        future = self.create_future()
        if error := done.exception():
            future.set_exception(error)
        else:
            future.set_result(done.result())
        return future

# SPDX-License-Identifier: GPL-2.0-or-later
"""Background tasks."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def begin(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start `work`, and run it at once up to its first wait: often to its end."""
    loop = asyncio.get_running_loop()
    if sys.version_info >= (3, 12):
        return asyncio.Task(work, loop=loop, eager_start=True)
    return loop.create_task(work)


class Tasks:
    """Tasks that no caller awaits: the event loop alone would let them be collected."""

    def __init__(self) -> None:
        self._all: set[asyncio.Task[Any]] = set()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in the background."""
        task = asyncio.get_running_loop().create_task(work)
        self._keep(task)
        return task

    def _keep(self, task: asyncio.Task[Any]) -> None:
        self._all.add(task)
        task.add_done_callback(self._all.discard)

    async def wait(self) -> None:
        """Wait until all tasks are done, successfully or not."""
        await asyncio.gather(*self._all, return_exceptions=True)

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Run `work` to its end, even if the caller is cancelled meanwhile."""
        task = begin(work)
        if task.done():
            return task.result()
        self._keep(task)
        # A caller that was cancelled does not ask for the error any more.
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return await asyncio.shield(task)

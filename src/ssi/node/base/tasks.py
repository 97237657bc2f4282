# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts asyncio tasks, and keeps track of those that run in the background."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def begin(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start `work`, and run it immediately until it first waits or finishes."""
    loop = asyncio.get_running_loop()
    if sys.version_info >= (3, 12):
        return asyncio.Task(work, loop=loop, eager_start=True)
    else:  # noqa: RET505 - mypy skips only the other branch of a version check
        return loop.create_task(work)


class Tasks:
    """Keeps references to tasks that nothing awaits, so that they are not garbage collected."""

    def __init__(self) -> None:
        self._all: set[asyncio.Task[Any]] = set()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in the background."""
        task = asyncio.get_running_loop().create_task(work)
        self._track(task)
        return task

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` immediately until it first waits, and then in the background."""
        task = begin(work)
        if not task.done():
            self._track(task)
        return task

    def cancel(self) -> None:
        """Cancel all tasks."""
        for task in self._all:
            task.cancel()

    def _track(self, task: asyncio.Task[Any]) -> None:
        self._all.add(task)
        task.add_done_callback(self._all.discard)

    async def wait(self) -> None:
        """Wait until all tasks are done, successfully or not; cancellation ends only the wait."""
        if self._all:
            await asyncio.wait(self._all)

    async def finish(self, work: Coroutine[Any, Any, T]) -> T:
        """Run `work` to its end, even if the caller is cancelled meanwhile."""
        task = self.start(work)
        if task.done():
            return task.result()
        # A caller that was cancelled does not ask for the error any more.
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return await asyncio.shield(task)

# SPDX-License-Identifier: GPL-2.0-or-later
"""asyncio helpers that wait for descriptors, blocking calls, and conditions that need polling."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TypeVar

from ssi.node.base.threads import Threads

T = TypeVar("T")

STEP_S = 0.02
LONGEST_STEP_S = 1.0


def lengthen(step_s: float) -> float:
    """Return the next, longer pause, so that many nodes' polls do not starve the awaited work."""
    return max(step_s, min(1.1 * step_s, LONGEST_STEP_S))


@contextlib.asynccontextmanager
async def time_limit(timeout_s: float, problem: str) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, whose TimeoutError has no message that could be shown to a user."""
    limit = asyncio.timeout(timeout_s)
    try:
        async with limit:
            yield
    except TimeoutError as error:
        if not limit.expired():
            raise
        raise TimeoutError(f"{problem} within {timeout_s:g} s") from error


async def wait_until(true: Callable[[], bool], *, timeout_s: float, step_s: float = STEP_S) -> bool:
    """Poll until `true()` holds; False if the time is up first."""
    try:
        async with asyncio.timeout(timeout_s):
            while not true():
                await asyncio.sleep(step_s)
                step_s = lengthen(step_s)
    except TimeoutError:
        return False
    return True


async def wait_at_most(timeout_s: float | None, work: Awaitable[object]) -> bool:
    """Wait for `work`; if the time is up first, cancel `work` and return False."""
    try:
        async with asyncio.timeout(timeout_s):
            await work
    except TimeoutError:
        return False
    return True


async def unless_failed(other: Awaitable[object], work: Awaitable[T]) -> T:
    """Return the result of `work`. If `other` fails first, cancel `work`, and raise that error."""
    watched, task = asyncio.ensure_future(other), asyncio.ensure_future(work)
    try:
        await asyncio.wait([watched, task], return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            watched.result()
        return await task
    finally:
        for one in watched, task:
            one.cancel()
            one.add_done_callback(lambda done: done.cancelled() or done.exception())


async def wait_readable(fd: int) -> None:
    """Wait until `fd` is readable: for a pidfd, until the process has ended."""
    ready = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_reader(fd, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_reader(fd)


async def wait_writable(fd: int) -> None:
    """Wait until `fd` is writable."""
    ready = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_writer(fd, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_writer(fd)


async def close_by_thread(fd: int) -> None:
    """Close `fd` in a thread, where blocking is harmless, even if the caller is cancelled."""
    # A cancellation would drop a call that to_thread() has not started yet.
    loop = asyncio.get_running_loop()
    await asyncio.shield(loop.run_in_executor(None, os.close, fd))


async def by_own_thread(work: Callable[[], T]) -> T:
    """Run `work` in a new thread, so that a blocked root file system ties up no shared thread."""
    executor = Threads(1)
    try:
        return await asyncio.get_running_loop().run_in_executor(executor, work)
    finally:
        executor.shutdown(wait=False)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Several works, of which the first to end decides."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


async def race(*works: Coroutine[Any, Any, T]) -> T:
    """Return the result of the first work that ends, or raise its error; no other outlives it.

    Of works that end at once, the earlier argument wins.
    """
    tasks = [asyncio.create_task(work) for work in works]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return next(task for task in tasks if task.done()).result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

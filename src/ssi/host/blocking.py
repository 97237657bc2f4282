# SPDX-License-Identifier: GPL-2.0-or-later
"""A coroutine as a blocking call, for a caller that does not own the process."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

SIGNALS_S = 0.2
"""A signal that another thread has taken does not wake the main thread."""


def run_blocking(work: Coroutine[Any, Any, T]) -> T:
    """Return the result of `work`. Ctrl-C cancels the work, and waits for its end.

    asyncio.run would set a signal handler, replace the thread's loop, and fail below a running one.
    """
    loop = asyncio.new_event_loop()
    task = loop.create_task(work)
    ended = threading.Event()  # Ctrl-C in join() would make the thread look ended

    def run() -> None:
        try:
            with contextlib.closing(loop):
                loop.run_until_complete(asyncio.wait([task]))
        finally:
            ended.set()

    thread = threading.Thread(target=run)
    try:
        thread.start()
        while not ended.wait(SIGNALS_S):
            pass
    except BaseException:
        with contextlib.suppress(RuntimeError):  # the work has ended, and its loop is closed
            loop.call_soon_threadsafe(task.cancel)
        raise
    finally:
        if thread.is_alive():
            thread.join()
    return task.result()

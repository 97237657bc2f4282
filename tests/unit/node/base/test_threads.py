# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's threads, while the kernel allows no further task."""

from __future__ import annotations

import asyncio
import threading

import pytest

from ssi.node.base.threads import RETRY_S, Threads
from ssi.node.base.waiting import by_own_thread


@pytest.fixture
def no_threads():
    """No stack of this size can be mapped. Yield the function that allows threads again."""
    before = threading.stack_size(1 << 60)
    yield lambda: threading.stack_size(before)
    threading.stack_size(before)


def test_work_waits_for_a_thread_and_runs_once(no_threads):
    calls = []

    async def run():
        with Threads(4) as threads:
            work = asyncio.get_running_loop().run_in_executor(threads, calls.append, 1)
            assert not (await asyncio.wait([work], timeout=2 * RETRY_S))[0]
            no_threads()
            await asyncio.wait_for(work, 30)

    asyncio.run(run())
    assert calls == [1]


def test_work_that_is_cancelled_meanwhile_never_runs(no_threads):
    calls = []

    async def run():
        loop = asyncio.get_running_loop()
        with Threads(1) as threads:
            loop.run_in_executor(threads, calls.append, 1).cancel()
            await asyncio.sleep(0)
            no_threads()
            await loop.run_in_executor(threads, calls.append, 2)

    asyncio.run(run())
    assert calls == [2]


def test_the_caller_gets_the_error_of_the_work():
    with pytest.raises(ZeroDivisionError):
        asyncio.run(by_own_thread(lambda: 1 / 0))

# SPDX-License-Identifier: GPL-2.0-or-later
"""Background tasks."""

from __future__ import annotations

import asyncio

import pytest

from ssi.node.base.tasks import Tasks


def test_a_waiter_that_gives_up_cancels_no_task():
    """A leaving node waits for its moves with a timeout, which must not cut a move short."""

    async def run():
        tasks, may_end = Tasks(), asyncio.Event()
        task = tasks.spawn(may_end.wait())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(tasks.wait(), 0.01)
        may_end.set()
        await tasks.wait()
        assert task.result()
        await tasks.wait()

    asyncio.run(run())

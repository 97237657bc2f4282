# SPDX-License-Identifier: GPL-2.0-or-later
"""No work outlives a race."""

import asyncio

import pytest

from ssi.host.racing import race


async def divide(number):
    return 6 // number


def test_the_first_to_end_decides_and_the_others_have_ended():
    async def lose():
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)

    async def run():
        assert await race(lose(), divide(2), divide(0)) == 3
        with pytest.raises(ZeroDivisionError):
            await race(lose(), divide(0))
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(run())

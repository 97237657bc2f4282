# SPDX-License-Identifier: GPL-2.0-or-later
"""A leaving node names the processes that it could not move."""

import asyncio
import logging

import pytest

from ssi.node.services.leveller.service import Leveller


class Leaving(Leveller):
    """Process 1 moves, 2 has an obstacle, and the move of 3 outlasts the node's time."""

    def __init__(self):
        pass

    async def _send_away(self, pid):
        if pid == 3:
            raise TimeoutError
        return "it has a device open" if pid == 2 else None


def test_the_log_names_who_stays_when_the_time_is_over(caplog):
    caplog.set_level(logging.INFO)
    with pytest.raises(TimeoutError):
        asyncio.run(Leaving()._send_all_away([1, 2, 3, 4]))
    assert caplog.messages == [
        "process 2 stays: it has a device open",
        "process 3 stays: the time for moves is over",
        "process 4 stays: the time for moves is over",
    ]

# SPDX-License-Identifier: GPL-2.0-or-later
"""A leaving node names the processes that it could not move."""

import asyncio

import pytest

from ssi.node.services.drain.service import Drain


class Leaving(Drain):
    """Process 1 moves, 2 has an obstacle, and the move of 3 outlasts the node's time."""

    def __init__(self):
        self._survey = self

    async def list_work(self):
        return [1, 2, 3, 4]

    async def _save(self, processes):
        if processes.first == 3:
            raise TimeoutError
        return "it has a device open" if processes.first == 2 else ""


def test_the_reasons_are_known_when_the_time_is_over(monkeypatch):
    monkeypatch.setattr("ssi.node.services.drain.service.list_heads", list)
    staying = dict.fromkeys([1, 2, 3, 4], "too late")
    with pytest.raises(TimeoutError):
        asyncio.run(Leaving()._save_all(staying))
    assert [staying[pid] for pid in (2, 3, 4)] == ["it has a device open", "too late", "too late"]

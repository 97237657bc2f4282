# SPDX-License-Identifier: GPL-2.0-or-later
"""sync and syncfs cover the writes of all nodes: each kernel writes only its own cache."""

from __future__ import annotations

import asyncio
import contextlib
import os

from ssi.common.errors import NodeLost
from ssi.common.wire import Message
from ssi.node.asking import FOREVER_S, Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.process.listener import GO_ON, HeldCall, Judge, Verdict
from ssi.node.waiting import by_own_thread

SYNC, SYNCFS = 162, 306  # x86-64


class Syncs:
    """Holds each call until the other nodes have synced; the kernel then runs the call here."""

    def __init__(self, asking: Asking, ics: Ics, judges: dict[int, Judge]) -> None:
        self._asking = asking
        self._turn = asyncio.Lock()
        judges[SYNC] = judges[SYNCFS] = self._judge
        ics.serve("sync", self._answer)

    async def _judge(self, _call: HeldCall) -> Verdict:
        await asyncio.gather(*map(self._ask, self._asking.others))
        return GO_ON

    async def _ask(self, node: int) -> None:
        with contextlib.suppress(NodeLost):
            await self._asking.ask(node, "sync", {}, within_s=FOREVER_S)

    async def _answer(self, _call: Call) -> Message:
        # Not syncfs: its descriptor would keep a leaving node from unmounting the root.
        async with self._turn:
            await by_own_thread(os.sync)
        return {}

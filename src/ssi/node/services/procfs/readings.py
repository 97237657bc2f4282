# SPDX-License-Identifier: GPL-2.0-or-later
"""Files that are read piece by piece: each reader finds all pieces of one moment.

The kernel sends reads but no opens, so ssid identifies a reader by its thread and the file.
"""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable

from ssi.node.base.fuse import Request

LAST_S = 5.0
"""The longest time from the first read of a file to the last."""

MOST = 64


class Readings:
    """The content that each reader read last."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], tuple[float, bytes]] = {}

    async def read(self, request: Request, find: Callable[[], Awaitable[bytes]]) -> bytes:
        """Return the requested piece of the content; call `find` for the first piece."""
        _, offset, size = request.reading
        reader = request.node, request.pid
        start_time, data = self._known.pop(reader, (-math.inf, b""))
        if not offset or time.monotonic() - start_time > LAST_S:
            start_time, data = time.monotonic(), await find()
        self._known[reader] = start_time, data
        while len(self._known) > MOST:
            self._known.pop(next(iter(self._known)))
        return data[offset : offset + size]

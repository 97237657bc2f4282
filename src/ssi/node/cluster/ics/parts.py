# SPDX-License-Identifier: GPL-2.0-or-later
"""One direction of a call that goes on: parts in order, no more under way than there is credit."""

from __future__ import annotations

import asyncio
import collections
from typing import Protocol, TypeVar

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.streams import Credit
from ssi.common.wire import MAX_LINE, Message

WINDOW = MAX_LINE
"""Bytes of parts, as they are on the wire, that may wait at a receiver for being used."""

_FOREVER = 2**62

T = TypeVar("T")


class Outlet(Protocol):
    """Where lines go."""

    def post(self, line: bytes) -> None:
        """Send `line` without waiting; discard `line` when the connection is gone."""

    async def drain(self) -> None:
        """Wait while too much is under way."""


def render(kind: str, **fields: object) -> bytes:
    """Return a line, or raise ProtocolError if it is too long."""
    line = wire.encode({"is": kind, **fields})
    if len(line) > MAX_LINE:
        raise ProtocolError(f"a message of {len(line)} bytes; {MAX_LINE} are the most")
    return line


class Sender:
    """Sends the parts of one direction."""

    def __init__(self, number: int, outlet: Outlet) -> None:
        self._number = number
        self._outlet = outlet
        self._credit = Credit(WINDOW)
        self._given = WINDOW
        self._ended = False

    async def send(self, payload: object) -> None:
        """Send a part; waits while the peer does not consume earlier parts."""
        line = render("part", id=self._number, payload=payload)
        await self._credit.take(len(line))
        if not self._ended:
            self._given -= len(line)
            self._outlet.post(line)
            await self._outlet.drain()

    def add(self, count: int) -> None:
        """The other side has used `count` bytes; raises ProtocolError if so many were not sent."""
        self._given += count
        if self._given > WINDOW:
            raise ProtocolError("credit for more than was sent")
        self._credit.add(count)

    def finish(self) -> None:
        """Send no more parts, and say so."""
        if not self._ended:
            self._ended = True
            self._outlet.post(render("finish", id=self._number))

    def end(self) -> None:
        """Release the waiting senders: no receiver wants their parts any more."""
        self._ended = True
        self._credit.add(_FOREVER)


class Receiver:
    """Keeps the parts of one direction until they are used."""

    def __init__(self, number: int, outlet: Outlet) -> None:
        self._number = number
        self._outlet = outlet
        self._parts: collections.deque[tuple[Message, int]] = collections.deque()
        self._free = WINDOW
        self._ended = False
        self._more = asyncio.Event()

    def put(self, payload: Message, size: int) -> None:
        """Take a part that came in a line of `size` bytes, or raise ProtocolError."""
        if self._ended:
            raise ProtocolError("a part behind the last")
        self._free -= size
        if self._free < 0:
            raise ProtocolError("more parts than there was credit for")
        self._parts.append((payload, size))
        self._more.set()

    def end(self) -> None:
        """No more parts will come."""
        self._ended = True
        self._more.set()

    async def receive(self, kind: type[T]) -> T | None:
        """Return the next part as the data class `kind`, None behind the last."""
        while not self._parts:
            if self._ended:
                return None
            self._more.clear()
            await self._more.wait()
        payload, size = self._parts.popleft()
        self._free += size
        if not self._ended:
            self._outlet.post(render("credit", id=self._number, bytes=size))
        part: T = wire.get({"payload": payload}, "payload", kind)
        return part

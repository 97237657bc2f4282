# SPDX-License-Identifier: GPL-2.0-or-later
"""Sends requests to a cluster's supervisor, and waits for the answers.

`ask` blocks, and works in any thread, even one with a running event loop. `ask_async` can be
cancelled. The supervisor's informational messages, such as that a node is up, go to the stream
`remarks`. If that is a terminal, the supervisor also reports lost nodes that no user has seen yet.

asyncio and the requests are not imported here: they would double the time of `ssi exec`.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Self, TextIO

from ssi.common import wire
from ssi.common.errors import NodeLost, ProtocolError, SsiError, TimedOut
from ssi.common.wire import Message
from ssi.host.cluster.client.clock import find_clock
from ssi.host.cluster.progress import BootProgress, Remark
from ssi.host.cluster.spec import ClusterPlace

if TYPE_CHECKING:
    from ssi.common.line import Line
    from ssi.host.cluster.requests import A, Answered, ControlRequest

UNDO_S = 2.0
"""How long a disconnecting client waits for the supervisor to undo an unfinished request."""


class SupervisorEnded(NodeLost):
    """The supervisor closed the connection before it answered."""

    def __init__(
        self,
        message: str = "the supervisor exited during the request",
        *,
        hint: str | None = "see `ssi ls`",
    ) -> None:
        super().__init__(message, hint=hint)


def reach(place: ClusterPlace, timeout_s: float | None = None) -> socket.socket:
    """Return a connection to the cluster's supervisor, or raise SsiError."""
    try:
        return find_clock(place.control).connect(place.control, timeout_s)
    except OSError as error:
        raise SsiError(
            f"cluster {place.id} has no supervisor ({error.strerror})",
            hint="run `ssi clean` to remove what a crash has left behind",
        ) from error


def reach_running(control: Path) -> socket.socket:
    """Return a connection to the supervisor, or raise NodeLost."""
    try:
        return find_clock(control).connect(control)
    except OSError as error:
        raise NodeLost(f"the cluster is not running ({error.strerror})") from error


def encode_request(request: ControlRequest, remarks: TextIO) -> bytes:
    """Return a request in its wire format."""
    return wire.encode({**request.dump(), "person": remarks.isatty()})


def _interpret(request: Answered[A], message: Message, remarks: TextIO) -> A | None:
    """Return the answer if `message` is one. Raise its error, or print its remark, if any."""
    try:
        wire.raise_error(message)
    except ProtocolError as error:
        if str(error) == f"unknown request {request.KIND!r}":
            error.hint = (
                "an older version of ssi started this cluster; run `ssi stop`, and start the "
                "cluster again"
            )
        raise
    if message.get("is") == "done":
        return request.load_answer(message)
    if remark := Remark.match(message):
        # The terminal may be in raw mode for a console, and then adds no carriage return.
        end = "\r\n" if remarks.isatty() else "\n"
        remarks.write(f"ssi: {remark.text}{end}")
    elif (reached := BootProgress.match(message)) and reached.phase == "ready":
        remarks.write(f"node{reached.node} is up\n")
    return None


class Conversation:
    """A blocking connection for a `with` block. It carries one request, or several after Steer."""

    def __init__(self, connection: socket.socket, remarks: TextIO | None = None) -> None:
        self._connection = connection
        self._remarks = remarks or sys.stderr
        self._received = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        with self._connection, contextlib.suppress(SupervisorEnded, TimeoutError):
            self._connection.shutdown(socket.SHUT_WR)
            until = time.monotonic() + UNDO_S
            while not isinstance(error, TimeoutError):
                self._read(until)

    def ask(self, request: Answered[A], timeout_s: float | None = None) -> A:
        """Return the answer to `request`; raises the supervisor's error, or TimeoutError."""
        until = None if timeout_s is None else time.monotonic() + timeout_s
        with contextlib.suppress(ConnectionError):  # the supervisor may have said why
            self._connection.sendall(encode_request(request, self._remarks))
        while True:
            if answer := _interpret(request, self._receive(until), self._remarks):
                return answer

    def _receive(self, until: float | None) -> Message:
        while b"\n" not in self._received:
            self._received += self._read(until)
        line, _, self._received = self._received.partition(b"\n")
        return wire.decode(line)

    def _read(self, until: float | None) -> bytes:
        left_s = None if until is None else until - time.monotonic()
        if left_s is not None and left_s <= 0:
            raise TimeoutError
        self._connection.settimeout(left_s)
        with contextlib.suppress(ConnectionResetError):
            if data := self._connection.recv(wire.MAX_LINE):
                return data
        raise SupervisorEnded


def ask(
    place: ClusterPlace,
    request: Answered[A],
    remarks: TextIO | None = None,
    *,
    timeout_s: float | None = None,
) -> A:
    """Send one request and return its answer. The remarks go to standard error by default.

    Raises the supervisor's error, or TimedOut after `timeout_s` seconds.
    """
    try:
        with Conversation(reach(place, timeout_s), remarks) as conversation:
            return conversation.ask(request, timeout_s)
    except TimeoutError as error:
        raise TimedOut(
            f"cluster {place.id}: its supervisor did not answer in {timeout_s:.0f} s",
            hint="run `ssi clean --force` to kill the supervisor",
        ) from error


@contextlib.asynccontextmanager
async def connect(place: ClusterPlace) -> AsyncIterator[Line]:
    """Yield a connection to the cluster's supervisor, for the running event loop."""
    import asyncio  # noqa: PLC0415 - see above

    from ssi.common.line import Line  # noqa: PLC0415 - the same

    line = Line(*await asyncio.open_unix_connection(sock=reach(place, 0), limit=wire.MAX_LINE))
    try:
        yield line
    finally:
        await line.close()


async def wait_answer(
    line: Line,
    request: Answered[A],
    remarks: TextIO,
    on_event: Callable[[Message], Awaitable[None]] | None,
) -> A:
    """Return the answer to a request that was sent; `on_event` gets the messages before it."""
    while (message := await line.receive()) is not None:
        if answer := _interpret(request, message, remarks):
            return answer
        if on_event:
            await on_event(message)
    raise SupervisorEnded


async def ask_async(
    place: ClusterPlace,
    request: Answered[A],
    remarks: TextIO,
    on_event: Callable[[Message], Awaitable[None]] | None = None,
) -> A:
    """Send one request and return its answer; raises the supervisor's error."""
    async with connect(place) as line:
        line.write(encode_request(request, remarks))
        return await wait_answer(line, request, remarks, on_event)

# SPDX-License-Identifier: GPL-2.0-or-later
"""A TCP connection to a server in a node, which needs no port on the host."""

from __future__ import annotations

import errno
import io
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

from ssi.common.errors import NodeLost
from ssi.common.packets import CHUNK
from ssi.host.cluster.client.asking import reach_running
from ssi.host.cluster.client.execution import Execution


class Connection:
    """The result of `Node.connect`, with the most common methods of a socket.

    Only one thread may use it at a time. If the server refuses or resets the connection, or the
    node is down, the next `recv` raises ConnectionResetError.
    """

    def __init__(self, control: Path, request: bytes, timeout: float | None) -> None:
        """Tests do not call this constructor; they use `Node.connect`."""
        self._socket = reach_running(control)
        self._socket.settimeout(timeout)
        self._execution = Execution(self._send)
        self._received = bytearray()
        self._failure = ""
        self._users = 1
        """The number of open files of `makefile`, and one until `close`."""
        self._is_closed = False
        self._send(request)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def settimeout(self, seconds: float | None) -> None:
        """Make `recv` and `sendall` raise TimeoutError if nothing happens for so long."""
        self._socket.settimeout(seconds)

    def _send(self, data: bytes) -> None:
        try:
            self._socket.sendall(data)
        except ConnectionError:  # the next read gets the reason
            return

    def _wait(self, is_done: Callable[[], object]) -> None:
        execution = self._execution
        while not (is_done() or execution.ending or self._failure):
            try:
                for event in execution.receive(self._socket.recv(CHUNK)):
                    self._received += b"" if isinstance(event, str) else event[1]
            except NodeLost as error:
                self._failure = str(error)
        if execution.ending and execution.ending.status != 0:
            self._failure = execution.ending.why or "the connection has failed"

    def sendall(self, data: bytes) -> None:
        """Send all of `data`. Raises BrokenPipeError if the connection is known to have ended."""
        if self._execution.ending or self._failure:
            raise BrokenPipeError(errno.EPIPE, self._failure or "the server has closed")
        self._execution.write(data)
        self._wait(lambda: self._execution.wants_input)

    def recv(self, size: int) -> bytes:
        """Return at most `size` bytes, or none if the server has closed the connection."""
        self._wait(lambda: self._received)
        if self._failure and not self._received:
            raise ConnectionResetError(errno.ECONNRESET, self._failure)
        data = bytes(self._received[:size])
        del self._received[:size]
        return data

    def makefile(self, mode: str = "rb") -> io.BufferedReader:
        """Return a binary file that reads from the connection. `mode` must be "rb"."""
        if mode != "rb":
            raise ValueError(f'the mode must be "rb", not {mode!r}')
        self._users += 1
        return io.BufferedReader(_Reader(self.recv, self._release))

    def close(self) -> None:
        """Close the connection, as soon as the files of `makefile` are closed too."""
        if not self._is_closed:
            self._is_closed = True
            self._release()

    def _release(self) -> None:
        self._users -= 1
        if not self._users:
            self._socket.close()


class _Reader(io.RawIOBase):
    def __init__(self, receive: Callable[[int], bytes], on_close: Callable[[], None]) -> None:
        self._receive = receive
        self._on_close = on_close

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:  # noqa: ANN401
        data = self._receive(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        if not self.closed:
            super().close()
            self._on_close()

# SPDX-License-Identifier: GPL-2.0-or-later
"""The standard streams of a command, as the daemon has them: three pipes, or a terminal."""

from __future__ import annotations

import array
import asyncio
import contextlib
import dataclasses
import fcntl
import os
import termios
from collections.abc import Mapping, Sequence

from ssi.common.wire import CHUNK
from ssi.node.waiting import wait_writable

OUTPUTS = ("stdout", "stderr")


class Input:
    """The standard input of a command."""

    def __init__(self, fd: int, reader: int = -1) -> None:
        """`reader` is the other end, if the command's own is not the only one."""
        os.set_blocking(fd, False)
        self._fd = fd
        self._reader = reader
        self._written = 0

    async def write(self, data: bytes) -> None:
        """Write `data` as fast as it is taken; nowhere if nobody reads any more."""
        left = memoryview(data)
        while left and self._fd >= 0:
            try:
                count = os.write(self._fd, left)
                self._written += count
                left = left[count:]
            except BlockingIOError:
                await wait_writable(self._fd)
            except OSError:  # a pipe without a reader, a terminal that has been hung up
                self.end()

    @property
    def taken(self) -> int:
        """How many bytes the command has read; those that wait for it in a pipe are not."""
        waiting = array.array("i", [0])
        if self._reader >= 0:
            fcntl.ioctl(self._reader, termios.FIONREAD, waiting)
        return self._written - waiting[0]

    def end(self) -> None:
        """Nothing more comes."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def close(self) -> None:
        """Close all that is left of it."""
        self.end()
        if self._reader >= 0:
            os.close(self._reader)
            self._reader = -1


class Output:
    """One output of a command: read when there is something, sent when there is room."""

    def __init__(self, fd: int, chunk: int = CHUNK) -> None:
        os.set_blocking(fd, False)
        self._fd = fd
        self._chunk = chunk
        self._wake = asyncio.Event()
        self._ended = False

    def end(self) -> None:
        """The command has exited: send what it has left in the pipe and no more.

        Not until end of file: something it put in the background may hold the pipe for hours.
        """
        self._ended = True
        self._wake.set()

    async def read(self) -> bytes:
        """Return the next bytes, none at the end."""
        loop = asyncio.get_running_loop()
        while True:
            try:
                return os.read(self._fd, self._chunk)
            except BlockingIOError:
                pass
            except OSError:  # a terminal that nobody has open any more
                return b""
            if self._ended:
                return b""
            self._wake.clear()
            loop.add_reader(self._fd, self._wake.set)
            try:
                await self._wake.wait()
            finally:
                loop.remove_reader(self._fd)

    def close(self) -> None:
        """Close it."""
        os.close(self._fd)


@dataclasses.dataclass(frozen=True, slots=True)
class Streams:
    """Both ends of a command's standard streams."""

    theirs: Sequence[int]
    """The command's descriptors from 0 on, closed as soon as it has them."""
    stdin: Input
    outputs: Mapping[str, Output]
    terminal: int = -1

    def resize(self, rows: int, columns: int) -> None:
        """Give the terminal, if it is one, a size; its foreground hears of it."""
        with contextlib.suppress(OSError):  # it has been hung up
            termios.tcsetwinsize(self.terminal, (rows, columns))

    def close_theirs(self) -> None:
        """Close the command's ends."""
        for fd in set(self.theirs):
            os.close(fd)

    def close(self) -> None:
        """Close the daemon's ends."""
        self.stdin.close()
        for output in self.outputs.values():
            output.close()


def make_pipes(*, chunk: int = CHUNK, counted: bool = False) -> Streams:
    """Return three pipes; `counted` if it matters how much of its input the command has read."""
    (their_input, our_input), *outputs = (os.pipe2(os.O_CLOEXEC) for _ in range(3))
    reader = fcntl.fcntl(their_input, fcntl.F_DUPFD_CLOEXEC, 0) if counted else -1
    return Streams(
        (their_input, *(end for _, end in outputs)),
        Input(our_input, reader),
        {name: Output(end, chunk) for name, (end, _) in zip(OUTPUTS, outputs, strict=True)},
    )


def make_terminal(rows: int, columns: int, *, chunk: int = CHUNK) -> Streams:
    """Return a new terminal of that size."""
    ours, theirs = os.openpty()
    typing = fcntl.fcntl(ours, fcntl.F_DUPFD_CLOEXEC, 0)
    streams = Streams(
        (theirs, theirs, theirs), Input(typing), {"stdout": Output(ours, chunk)}, terminal=ours
    )
    streams.resize(rows, columns)
    return streams

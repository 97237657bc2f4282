# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a command in a node, and connects it to this process's descriptors (`ssi exec`)."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys
from collections import deque
from collections.abc import Iterator
from types import FrameType
from typing import TextIO

from ssi.common import packets
from ssi.common.errors import SsiError, TimedOut
from ssi.common.packets import Kind
from ssi.common.wire import Value
from ssi.host.cluster.client.asking import reach
from ssi.host.cluster.client.clock import Clock, find_clock
from ssi.host.cluster.client.execution import CommandEnd, Execution, encode_exec
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.terminal import raw_terminal

_PASSED_ON = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)
RECEIVE_BYTES = 256 * 1024
LEAVE = b"\r~."
"""The keys that disconnect a terminal from a command that may hang, as with ssh."""

BACKGROUND_S = 0.3
"""The interval at which a background client checks for its return to the foreground."""


class Manner(Value):
    """The options for running a command."""

    ramdisk: bool = False
    input: bool = True
    """Whether the command gets this process's standard input; otherwise its input is empty."""
    terminal: bool = False
    """Whether the command gets a terminal, which the client's terminal shows."""
    timeout_s: float | None = None
    streams: tuple[int, int, int] = (0, 1, 2)
    """The descriptors that serve as the command's standard streams."""
    remarks: TextIO | None = None
    """For a caller that does not own the process: this stream gets the command's errors and the
    supervisor's messages, and the process's signal handlers are left alone."""


class _Input:
    """The local end of the command's standard input, read only as fast as the command reads."""

    def __init__(self, fd: int, *, open_: bool) -> None:
        self._fd = fd
        self._open = open_
        self._terminal = os.isatty(fd)
        self._start = -1
        if open_ and not self._terminal:
            # ESPIPE for a pipe or a socket; a device's driver may give any error.
            with contextlib.suppress(OSError):
                self._start = os.lseek(fd, 0, os.SEEK_CUR)

    @property
    def counted(self) -> bool:
        """Whether the input is seekable, so that what the command does not read can be put back."""
        return self._start >= 0

    @property
    def waits_for_terminal(self) -> bool:
        """Whether this is a background job, which a read from the terminal would stop."""
        if not (self._open and self._terminal):
            return False
        try:
            return os.tcgetpgrp(self._fd) != os.getpgrp()
        except OSError:  # the descriptor is not this session's controlling terminal
            return False

    @property
    def wanted(self) -> bool:
        """Whether input may be read now."""
        return self._open and not self.waits_for_terminal

    def read(self) -> bytes | None:
        """Return the available input, empty at the end; None if another process was quicker."""
        try:
            data = os.read(self._fd, packets.CHUNK)
        except BlockingIOError:
            return None
        except OSError:  # there is no standard input, or it is a directory
            data = b""
        self._open = bool(data)
        return data

    def give_back(self, taken: int) -> None:
        """Seek back, so that the file's next reader gets the input that the command left."""
        if self.counted:
            with contextlib.suppress(OSError):  # EINVAL: a device that only tells its position
                os.lseek(self._fd, self._start + taken, os.SEEK_SET)


def _write_all(fd: int, data: bytes) -> None:
    left = memoryview(data)
    while left:
        try:
            left = left[os.write(fd, left) :]
        except BlockingIOError:
            select.select([], [fd], [])


class _CommandSession:
    """Connects one execution with this process's descriptors, signals and terminal."""

    def __init__(self, connection: socket.socket, clock: Clock, manner: Manner) -> None:
        self._clock = clock
        self._connection = connection
        self._manner = manner
        self._remarks = manner.remarks or sys.stderr
        self._execution = Execution(self._send)
        self._input = _Input(manner.streams[0], open_=manner.input)
        self._outbox: deque[bytes] = deque()
        self._sending = False
        self._typed = LEAVE[:1]

    def _send(self, data: bytes) -> None:
        self._outbox.append(data)
        self._flush()

    def _flush(self) -> None:
        # A signal handler may re-enter this method; the handler's packet is then sent after ours.
        while self._outbox and not self._sending:
            self._sending = True
            try:
                while self._outbox:
                    self._connection.sendall(self._outbox.popleft())
            except ConnectionError:  # the next read reports the reason
                self._outbox.clear()
            finally:
                self._sending = False

    def _pass_signal(self, number: int, _: FrameType | None) -> None:
        """Forward the signal to the command; a repeated signal terminates this process."""
        signal.signal(number, signal.SIG_DFL)
        self._execution.send_signal(number)

    def _send_size(self, *_: object) -> None:
        size = os.get_terminal_size(0)
        self._execution.resize(size.lines, size.columns)

    @contextlib.contextmanager
    def _signals(self) -> Iterator[None]:
        before = {number: signal.signal(number, self._pass_signal) for number in _PASSED_ON}
        if self._manner.terminal:
            before[signal.SIGWINCH] = signal.signal(signal.SIGWINCH, self._send_size)
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def run(self, node: int, argv: list[str]) -> CommandEnd:
        """Run `argv` until it exits. Raises TimeoutError or NodeLost."""
        manner, terminal = self._manner, None
        if manner.terminal:
            size = os.get_terminal_size(0)
            terminal = size.lines, size.columns, os.environ.get("TERM", "dumb")
        request = encode_exec(
            node,
            argv,
            person=self._remarks.isatty(),
            ramdisk=manner.ramdisk,
            counted=self._input.counted,
            terminal=terminal,
        )
        # A signal's packet must not overtake the request.
        self._outbox.append(request)
        with contextlib.nullcontext() if manner.remarks else self._signals():
            self._flush()
            if not manner.input:
                self._execution.write(b"", close=True)
            until = None if manner.timeout_s is None else self._clock.read() + manner.timeout_s
            while (ending := self._execution.ending) is None:
                self._step(until)
        self._input.give_back(ending.taken)
        return ending

    def _step(self, until: float | None) -> None:
        waited = [self._connection.fileno()]
        if self._execution.wants_input and self._input.wanted:
            waited.append(self._manner.streams[0])
        wait_s = BACKGROUND_S if self._input.waits_for_terminal else None
        if until is not None:
            left_s = until - self._clock.read()
            if left_s <= 0:
                raise TimeoutError
            wait_s = left_s if wait_s is None else min(wait_s, left_s)
        ready = self._clock.wait_readable(waited, wait_s)
        if self._connection.fileno() in ready:
            self._receive()
        if self._manner.streams[0] in ready and self._execution.ending is None:
            self._feed()

    def _feed(self) -> None:
        if (data := self._input.read()) is not None:
            self._execution.write(data, close=not data)
            self._typed = (self._typed + data)[-len(LEAVE) :]
            if self._manner.terminal and self._typed == LEAVE:
                raise SsiError("disconnected; the command was hung up")

    def _receive(self) -> None:
        try:
            received = self._connection.recv(RECEIVE_BYTES)
        except ConnectionResetError:
            received = b""
        for event in self._execution.receive(received):
            match event:
                case str(notice):
                    end = "\r\n" if self._manner.terminal else "\n"
                    self._remarks.write(f"ssi: {notice}{end}")
                case Kind.STDERR, data if self._manner.remarks:
                    self._remarks.write(data.decode(errors="replace"))
                case kind, data:
                    # This blocks while our output is not read, and the command then waits too.
                    _write_all(self._manner.streams[1 if kind is Kind.STDOUT else 2], data)


def _open_missing() -> None:
    """Open /dev/null on closed standard descriptors, or the connection would get their number."""
    for fd in range(3):
        try:
            os.fstat(fd)
        except OSError:
            os.open(os.devnull, os.O_RDWR)


def run_command(place: ClusterPlace, node: int, argv: list[str], manner: Manner) -> int:
    """Run `argv` on `node` with our standard streams; return its exit status as a shell would.

    Raises NodeLost if the node dies, and TimedOut after `manner.timeout_s`; the command then gets
    SIGHUP.
    """
    _open_missing()
    shown = raw_terminal() if manner.terminal else contextlib.nullcontext()
    try:
        with reach(place) as connection, shown:
            ending = _CommandSession(connection, find_clock(place.control), manner).run(node, argv)
    except TimeoutError as error:
        raise TimedOut(
            f"node{node}: the command ran for more than {manner.timeout_s:g} s"
        ) from error
    if ending.status is None:
        raise SsiError(f"node{node}: {ending.why or 'the command did not run'}")
    if ending.why:
        (manner.remarks or sys.stderr).write(f"ssi: node{node}: {ending.why}\n")
    return ending.status

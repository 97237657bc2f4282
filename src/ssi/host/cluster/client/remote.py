# SPDX-License-Identifier: GPL-2.0-or-later
"""The client's end of a command that runs in a node."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys
import time
from collections import deque
from collections.abc import Iterator, Mapping
from types import FrameType
from typing import Any

from ssi.common import packets, wire
from ssi.common.errors import NodeLost, SsiError, TimedOut
from ssi.common.packets import Kind, Packet, Used
from ssi.common.wire import Message, Value
from ssi.host.cluster.client.asking import explain_missing
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.terminal import raw_terminal

_OUTPUTS = (Kind.STDOUT, Kind.STDERR)
_PASSED_ON = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)
RECEIVE_BYTES = 256 * 1024
LEAVE = b"\r~."
"""The keys that disconnect a terminal from a command that may hang, as with ssh."""

BACKGROUND_S = 0.3
"""The interval at which a background client checks for its return to the foreground."""


class Manner(Value):
    """How a command is run."""

    ramdisk: bool = False
    input: bool = True
    """Whether the command gets this process's standard input; else no input."""
    terminal: bool = False
    """Whether the command gets a terminal, which the client's terminal shows."""
    timeout_s: float | None = None
    streams: tuple[int, int, int] = (0, 1, 2)
    """The descriptors that serve as the command's standard streams."""


def _start(place: ClusterPlace, node: int) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.connect(os.fspath(place.control))
    except OSError as error:
        connection.close()
        raise explain_missing(place, error) from error
    connection.sendall(wire.encode(make_request(node)))
    return connection


def make_request(node: int) -> Message:
    """Return an Exec request. To import that type would slow down each `ssi exec`."""
    return {"do": "exec", "node": node, "person": sys.stderr.isatty()}


def show_notice(packet: Packet, end: str = "\n") -> None:
    """Write a notice of the supervisor to standard error."""
    sys.stderr.write(f"ssi: {wire.get_text(wire.decode(packet.data), 'text')}{end}")


class Answers:
    """The supervisor's answers: packets, or an error message before the first packet."""

    def __init__(self) -> None:
        self._parser = packets.Parser()
        self._received = False

    def feed(self, data: bytes) -> list[Packet]:
        if not data:
            raise NodeLost("the supervisor ended during the request", hint="see `ssi ls`")
        if not self._received and data.startswith(b"{"):
            wire.raise_error(wire.decode(data))
        self._received = True
        return self._parser.feed(data)


class _Input:
    """The command's standard input at this end, read as the command reads its own."""

    def __init__(self, fd: int, *, open_: bool) -> None:
        self._fd = fd
        self._free = packets.WINDOW
        self._open = open_
        self._terminal = os.isatty(fd)
        self._start = -1
        if open_ and not self._terminal:
            with contextlib.suppress(OSError):  # a pipe
                self._start = os.lseek(fd, 0, os.SEEK_CUR)

    @property
    def counted(self) -> bool:
        """Whether input that the command does not read can be given back."""
        return self._start >= 0

    @property
    def waits_for_terminal(self) -> bool:
        """Whether the terminal is another job's: to read it would stop this process."""
        if not (self._open and self._terminal):
            return False
        try:
            return os.tcgetpgrp(self._fd) != os.getpgrp()
        except OSError:  # the descriptor is not this session's controlling terminal
            return False

    @property
    def wanted(self) -> bool:
        """Whether input may be read now."""
        return self._open and self._free >= packets.CHUNK and not self.waits_for_terminal

    def add(self, count: int) -> None:
        """The command has taken `count` bytes."""
        self._free += count

    def read(self) -> bytes | None:
        """Return the available input, empty at the end; None if another process was quicker."""
        try:
            data = os.read(self._fd, packets.CHUNK)
        except BlockingIOError:
            return None
        except OSError:  # there is no standard input, or it is a directory
            data = b""
        self._free -= len(data)
        self._open = bool(data)
        return data

    def give_back(self, taken: int) -> None:
        """Seek back, so that the file's next reader gets the input that the command left."""
        if self.counted:
            with contextlib.suppress(OSError):
                os.lseek(self._fd, self._start + taken, os.SEEK_SET)


def _write_all(fd: int, data: bytes) -> None:
    left = memoryview(data)
    while left:
        try:
            left = left[os.write(fd, left) :]
        except BlockingIOError:
            select.select([], [fd], [])


class _CommandSession:
    """The client's side of one command."""

    def __init__(self, connection: socket.socket, manner: Manner) -> None:
        self._connection = connection
        self._manner = manner
        self._answers = Answers()
        self._input = _Input(manner.streams[0], open_=manner.input)
        self._used = {kind: Used(kind, self._send) for kind in _OUTPUTS}
        self._outbox: deque[bytes] = deque()
        self._sending = False
        self._typed = LEAVE[:1]
        self.ended: Message | None = None

    def _send(self, data: bytes) -> None:
        # A signal handler may re-enter this method; the handler's packet is then sent after ours.
        self._outbox.append(data)
        while self._outbox and not self._sending:
            self._sending = True
            try:
                while self._outbox:
                    self._connection.sendall(self._outbox.popleft())
            finally:
                self._sending = False

    def _pass_signal(self, number: int, _: FrameType | None) -> None:
        """Forward the signal to the command; a repeated signal ends this process."""
        signal.signal(number, signal.SIG_DFL)
        self._send(packets.encode_numbers(Kind.SIGNAL, number))

    def _send_size(self, *_: object) -> None:
        size = os.get_terminal_size(0)
        self._send(packets.encode_numbers(Kind.SIZE, size.lines, size.columns))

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

    def run(self, argv: list[str]) -> Message:
        """Run `argv` to its end; return how it ended. Raises TimeoutError, NodeLost."""
        how: dict[str, Any] = {"ramdisk": self._manner.ramdisk, "counted": self._input.counted}
        if self._manner.terminal:
            size = os.get_terminal_size(0)
            how["terminal"] = {
                "rows": size.lines,
                "columns": size.columns,
                "name": os.environ.get("TERM", "dumb"),
            }
        with self._signals():
            self._send(packets.encode_run(argv, how))
            if not self._manner.input:
                self._send(Packet(Kind.STDIN, 0, b"").encode())
            until = None
            if self._manner.timeout_s is not None:
                until = time.monotonic() + self._manner.timeout_s
            while self.ended is None:
                self._step(until)
        self._input.give_back(wire.get_int(self.ended, "taken", 0, 2**63))
        return self.ended

    def _step(self, until: float | None) -> None:
        waited = select.poll()
        waited.register(self._connection, select.POLLIN)
        if self._input.wanted:
            waited.register(self._manner.streams[0], select.POLLIN)
        wait_s = BACKGROUND_S if self._input.waits_for_terminal else None
        if until is not None:
            left_s = until - time.monotonic()
            if left_s <= 0:
                raise TimeoutError
            wait_s = left_s if wait_s is None else min(wait_s, left_s)
        ready = {fd for fd, _ in waited.poll(None if wait_s is None else wait_s * 1000 + 1)}
        if self._connection.fileno() in ready:
            for packet in self._answers.feed(self._connection.recv(RECEIVE_BYTES)):
                self._on_packet(packet)
        if self._manner.streams[0] in ready and self.ended is None:
            self._feed()

    def _feed(self) -> None:
        if (data := self._input.read()) is not None:
            self._send(Packet(Kind.STDIN, 0, data).encode())
            self._typed = (self._typed + data)[-len(LEAVE) :]
            if self._manner.terminal and self._typed == LEAVE:
                raise SsiError("left; the command was hung up")

    def _on_packet(self, packet: Packet) -> None:
        if packet.kind in _OUTPUTS:
            # The write blocks while our output is not read: the command gets no credit, and waits.
            fd = self._manner.streams[1 if packet.kind is Kind.STDOUT else 2]
            _write_all(fd, packet.data)
            self._used[packet.kind].add(len(packet.data))
        elif packet.kind is Kind.NOTICE:
            show_notice(packet, "\r\n" if self._manner.terminal else "\n")
        elif packet.kind is Kind.CREDIT:
            self._input.add(packets.parse_numbers(packet)[1])
        elif packet.kind is Kind.ENDED:
            self.ended = wire.decode(packet.data)
            wire.raise_error(self.ended)


def _open_missing() -> None:
    """Open /dev/null on closed standard descriptors, or the connection would get their number."""
    for fd in range(3):
        try:
            os.fstat(fd)
        except OSError:
            os.open(os.devnull, os.O_RDWR)


def run_command(place: ClusterPlace, node: int, argv: list[str], manner: Manner) -> int:
    """Run `argv` on `node` with our standard streams; return its exit status as a shell gives it.

    Raises NodeLost when the node dies, TimedOut after the time of `manner`; the command then gets
    SIGHUP.
    """
    _open_missing()
    shown = raw_terminal() if manner.terminal else contextlib.nullcontext()
    try:
        with _start(place, node) as connection, shown:
            ended = _CommandSession(connection, manner).run(argv)
    except TimeoutError as error:
        raise TimedOut(
            f"node{node}: the command ran for more than {manner.timeout_s:g} s"
        ) from error
    return _read_status(node, ended)


def _read_status(node: int, ended: Mapping[str, object]) -> int:
    if ended.get("status") is None:
        raise SsiError(f"node{node}: {ended.get('why') or 'the command did not run'}")
    if ended.get("why"):
        sys.stderr.write(f"ssi: node{node}: {ended['why']}\n")
    return wire.get_int(ended, "status", 0, 255)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The test's side of a replay: its threads take turns, and time passes only when all are waiting.

After each operation on a connection, the test waits until the supervisor has handled it. So the
order of events does not depend on the speed of either process.
"""

from __future__ import annotations

import contextlib
import dataclasses
import gc
import os
import re
import select
import socket
import threading
import time
import zlib
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any

from ssi.common import packets, wire
from ssi.common.errors import NodeLost
from ssi.host.cluster.client.asking import SupervisorEnded
from ssi.host.cluster.client.clock import Clock, Condition, replays
from ssi.host.cluster.connection import open_control
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.replay.messages import PACKET, Advance, Reached
from ssi.host.replay.settings import NEVER, SECOND, Replay, ReplayError

UNWIND_S = 5.0
"""How long the end of a run waits for its threads, in real time."""
SHOWN_BYTES = 300
"""The trace has so much of each thing that the test sends."""


def _describe(data: bytes) -> str:
    """Return a line for the trace about a request, about packets of a command, or about both."""
    request, _, rest = data.partition(b"\n") if data.startswith(b"{") else (b"", b"", data)
    parts = [request] if request else []
    parts += [
        b"%s %s" % (packet.kind.name.encode(), packet.data[:SHOWN_BYTES])
        for packet in packets.Parser().feed(rest)
        if packet.kind is not packets.Kind.RUN  # its options are long, and rarely of interest
    ]
    text = re.sub(rb"[^!-~]+", b" ", b", ".join(parts)[:SHOWN_BYTES]).decode().strip()
    return f"sends {text} (checksum {zlib.crc32(data):08x})"


def _make_locked() -> threading.Lock:
    lock = threading.Lock()
    lock.acquire()
    return lock


@dataclasses.dataclass(eq=False, slots=True)
class _Waiter:
    """A thread that waits for its turn."""

    thread: threading.Thread
    until_ns: int
    fds: Collection[int] = ()
    turn: threading.Lock = dataclasses.field(default_factory=_make_locked)


class VirtualClock(Clock):
    """The virtual time of one cluster. The thread that makes the clock has the first turn."""

    is_virtual = True

    def __init__(self, place: ClusterPlace, replay: Replay) -> None:
        self.replay = replay
        self.digest = ""
        """The digest of the run so far."""
        self.notes: list[str] = []
        self.error: BaseException | None = None
        """Why the run has ended. Each further wait raises this exception."""
        self._now_ns = replay.epoch_ns
        self._stop: tuple[int, Callable[[], BaseException] | None] = NEVER, None
        self._has_exited = False
        self._running = threading.current_thread()
        self._waiting: list[_Waiter] = []
        self._threads: set[threading.Thread] = set()
        self._open: set[_Connection] = set()
        self._awaited = select.epoll()
        self._control = place.control.resolve()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.connect(os.fspath(place.clock))
        self._exchange(b"\n", self._awaited.fileno())
        self.is_collecting = False
        """Whether Python is collecting garbage, which it does at other moments in each run."""
        gc.callbacks.append(self._note_collection)
        replays[self._control] = self

    def _note_collection(self, phase: str, _: object) -> None:
        self.is_collecting = phase == "start"

    # -- the end ---------------------------------------------------------------------------------

    def stop_at(self, seconds: float, make_error: Callable[[], BaseException]) -> None:
        """End the run at that time with an exception, and leave the cluster as it is then."""
        self._stop = self.replay.epoch_ns + round(seconds * SECOND), make_error

    def _fail(self, error: BaseException) -> None:
        """End the run. The threads no longer take turns, and the connections do nothing."""
        if not self.error:
            self.error = error
            self._socket.close()
            while self._waiting:
                self._waiting.pop().turn.release()

    def release(self) -> None:
        """End the run, and let this process use the cluster like any other client."""
        self._fail(NodeLost("the cluster runs only inside its `with` block"))
        # The threads' clean-up must fail too, or it would change a cluster that is kept.
        until_s = time.monotonic() + UNWIND_S
        for thread in self._threads.copy() - {threading.current_thread()}:
            thread.join(max(0, until_s - time.monotonic()))
        if replays.get(self._control) is self:
            del replays[self._control]
            gc.callbacks.remove(self._note_collection)

    def close(self) -> None:
        """Release the cluster, and close the connections that are still open."""
        self.release()
        while self._open:
            socket.socket.close(self._open.pop())
        self._awaited.close()

    # -- the supervisor --------------------------------------------------------------------------

    def _exchange(self, packet: bytes, *fds: int) -> None:
        try:
            answer = b""
            with contextlib.suppress(ConnectionError):
                socket.send_fds(self._socket, [packet], fds)
                answer = self._socket.recv(PACKET)
            if not answer:  # the connections may still have the supervisor's last words
                self._has_exited = True
                return
            reached = wire.load(Reached, wire.decode(answer))
            self._now_ns, self.digest = reached.now_ns, reached.digest
            self.notes += reached.notes
            if reached.failure:
                raise ReplayError(reached.failure)
        except BaseException as error:  # also Ctrl-C, after which the answer would be out of step
            self._fail(error)
            raise

    def settle(self, action: str = "") -> None:
        """Wait until the supervisor has handled all that it can without the passing of time."""
        self._exchange(wire.encode(Advance(0, action)))

    # -- turns -----------------------------------------------------------------------------------

    def is_calling(self) -> bool:
        return threading.current_thread() is self._running or bool(self.error)

    def check_turn(self) -> None:
        """Raise an exception unless the calling thread may act on the cluster."""
        __tracebackhide__ = True
        if self.error:
            raise self.error
        if not self.is_calling():
            raise ReplayError(
                "a replay cannot be used from this thread, whose timing differs in each run; "
                "start the thread with `Cluster.thread`"
            )

    def _pass_turn(self) -> None:
        """Let time pass until a waiting thread can continue, and give that thread the turn."""
        stop_ns, make_error = self._stop
        while not (make_error and self._now_ns >= stop_ns):
            ready = {fd for fd, _ in self._awaited.poll(0)}
            for waiter in self._waiting:
                if waiter.until_ns <= self._now_ns or not ready.isdisjoint(waiter.fds):
                    self._waiting.remove(waiter)
                    for fd in waiter.fds:
                        with contextlib.suppress(OSError):  # another thread has closed it
                            self._awaited.unregister(fd)
                    self._running = waiter.thread
                    waiter.turn.release()
                    return
            if self._has_exited:
                self._fail(SupervisorEnded())
                return
            until_ns = min(stop_ns, *(waiter.until_ns for waiter in self._waiting))
            self._exchange(wire.encode(Advance(until_ns)))
        self._fail(make_error())

    def make_waiter(self, timeout_s: float | None, fds: Collection[int] = ()) -> _Waiter:
        """Queue the calling thread, which must then call `wait`."""
        __tracebackhide__ = True
        self.check_turn()
        # Even the shortest wait takes time, or a loop of them would never end.
        wait_ns = NEVER if timeout_s is None else max(1, round(min(timeout_s, 1e9) * SECOND))
        self._waiting.append(
            waiter := _Waiter(self._running, min(self._now_ns + wait_ns, NEVER), fds)
        )
        for fd in fds:
            self._awaited.register(fd, select.EPOLLIN)
        return waiter

    def wait(self, waiter: _Waiter) -> None:
        """Return when the calling thread has its next turn."""
        __tracebackhide__ = True
        try:
            self._pass_turn()
            waiter.turn.acquire()
        except BaseException as error:
            self._fail(error)
            raise
        self.check_turn()

    def start(self, function: Callable[[], None]) -> None:
        def run() -> None:
            waiter.turn.acquire()
            try:
                function()
            except BaseException as error:  # no thread may have the turn after its exit
                self._fail(error)
            if not self.error:
                with contextlib.suppress(BaseException):  # the waiting threads raise it
                    self._pass_turn()
            self._threads.remove(waiter.thread)

        self.check_turn()
        self._waiting.append(waiter := _Waiter(threading.Thread(target=run, daemon=True), 0))
        self._threads.add(waiter.thread)
        waiter.thread.start()

    # -- the other methods of Clock --------------------------------------------------------------

    def read(self) -> float:
        return (self._now_ns - self.replay.epoch_ns) / SECOND

    def read_date_us(self) -> int:
        return self._now_ns // 1000

    def sleep(self, seconds: float) -> None:
        __tracebackhide__ = True
        self.wait(self.make_waiter(seconds))

    def wait_readable(self, fds: list[int], timeout_s: float | None) -> set[int]:
        __tracebackhide__ = True
        self.check_turn()
        if not (ready := super().wait_readable(fds, 0)):
            self.wait(self.make_waiter(timeout_s, fds))
            ready = super().wait_readable(fds, 0)
        return ready

    def make_condition(self) -> Condition:
        return _Condition(self)

    def connect(self, control: Path, timeout_s: float | None = None) -> socket.socket:
        __tracebackhide__ = True
        self.check_turn()
        connection = _Connection(self, self._open, open_control(control).detach())
        connection.settimeout(timeout_s)
        return connection


class _Condition:
    """A condition variable that needs no lock, because only one thread runs."""

    def __init__(self, clock: VirtualClock) -> None:
        self._clock = clock
        self._waiters: list[_Waiter] = []

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, __: object, ___: object, /) -> None:
        pass

    def notify_all(self) -> None:
        while self._waiters:
            self._waiters.pop().until_ns = 0

    def wait_for(self, predicate: Callable[[], object], timeout: float | None = None) -> object:
        __tracebackhide__ = True
        clock = self._clock
        until_s = None if timeout is None else clock.read() + timeout
        while not (result := predicate()) and (until_s is None or clock.read() < until_s):
            left_s = None if until_s is None else until_s - clock.read()
            self._waiters.append(waiter := clock.make_waiter(left_s))
            clock.wait(waiter)
        return result


class _Connection(socket.socket):
    """A connection to the supervisor whose calls wait in virtual time."""

    def __init__(self, clock: VirtualClock, others: set[_Connection], fd: int) -> None:
        super().__init__(fileno=fd)
        self._clock = clock
        self._others = others
        self._timeout_s: float | None = None
        others.add(self)

    def settimeout(self, value: float | None) -> None:
        self._timeout_s = value

    def sendall(self, data: Any, flags: int = 0) -> None:  # noqa: ANN401
        self._clock.check_turn()
        super().sendall(data, flags)
        self._clock.settle(_describe(bytes(data)) if self._clock.replay.trace else "")

    def recv(self, bufsize: int, flags: int = 0) -> bytes:
        """Return all that the supervisor has to send, which may be more than `bufsize`."""
        __tracebackhide__ = True
        if not self._clock.wait_readable([self.fileno()], self._timeout_s):
            raise TimeoutError
        received = b""
        with contextlib.suppress(BlockingIOError, ConnectionResetError):
            while data := super().recv(bufsize, flags | socket.MSG_DONTWAIT):
                received += data
                self._clock.settle()
        return received

    def shutdown(self, how: int) -> None:
        if not self._clock.error:
            self._clock.check_turn()
            super().shutdown(how)
            self._clock.settle()

    def close(self) -> None:
        if self in self._others and not (self._clock.error or self._clock.is_collecting):
            self._clock.check_turn()
            self._others.remove(self)
            super().close()
            self._clock.settle()

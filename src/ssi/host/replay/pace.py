# SPDX-License-Identifier: GPL-2.0-or-later
"""Decides when virtual time passes: while the test waits or, once it has gone, for visitors."""

from __future__ import annotations

import contextlib
import os
import select
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from ssi.common import wire
from ssi.host.processes import read_peer
from ssi.host.replay.messages import PACKET, Advance, Reached
from ssi.host.replay.settings import SECOND, ReplayError
from ssi.host.replay.simulation import Simulation

WATCH_S = 1.0
"""How often a slice that does not end is examined, in real time."""
ANSWER_S = 0.05
"""How long a slice may delay the supervisor's answers to a visitor, such as gdb."""


def _wait_readable(*fds: int, timeout_s: float | None = None) -> set[int]:
    waited = select.poll()
    for fd in fds:
        waited.register(fd, select.POLLIN)
    return {fd for fd, _ in waited.poll(timeout_s and timeout_s * 1000)}


class _Test:
    """The connection to the test that runs the cluster."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.pid = read_peer(connection)[0]
        [self.epoll] = socket.recv_fds(connection, PACKET, 1)[1]
        self.news = select.poll()
        """Reports data for the test, and the test's exit."""
        for fd in self.epoll, connection.fileno():
            self.news.register(fd, select.POLLIN)
        self.request: Advance | None = Advance(0)
        self.notes = 0
        """The number of notes that the test has got."""

    def close(self) -> None:
        self.connection.close()
        os.close(self.epoll)


class Pace:
    """Runs a simulation whenever the supervisor's event loop is idle.

    The first client of the socket is the test. After it has disconnected, time passes at the speed
    of real time, but only during the requests of other clients, such as `ssi exec`.
    """

    def __init__(self, simulation: Simulation, path: Path, on_step: Callable[[], None]) -> None:
        self._simulation = simulation
        self._on_step = on_step
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind(os.fspath(path))
        self._listener.listen(1)
        self._test: _Test | None = None
        self._visits = 0

    @contextlib.contextmanager
    def serving(self, pid: int, *, takes_time: bool) -> Iterator[None]:
        """Serve a request of a process during the block; raises ReplayError."""
        if self._test and not self._test.request:
            self._receive(self._test)  # the test may have gone just now
        if not takes_time or (self._test and self._test.pid == pid):
            yield
            return
        if self._simulation.failure:
            raise ReplayError(self._simulation.failure)
        if self._test:
            raise ReplayError(
                "the cluster is replaying a test, and this command would change the run",
                hint="stop the test with --ssi-stop-at or --ssi-keep first",
            )
        self._visits += 1
        try:
            yield
        finally:
            self._visits -= 1

    def idle(self, loop: int) -> None:
        """Take one step, or block until the descriptor `loop` is readable."""
        simulation = self._simulation
        if self._test:
            self._follow(self._test, loop)
        elif self._listener.fileno() >= 0:
            if self._listener.fileno() in _wait_readable(loop, self._listener.fileno()):
                with self._listener:
                    self._test = _Test(self._listener.accept()[0])
        elif self._visits and not (simulation.is_paused or simulation.failure):
            began_ns, wait_ns = time.monotonic_ns(), simulation.find_next() - simulation.now_ns
            _wait_readable(loop, timeout_s=min(max(0, wait_ns) / SECOND, WATCH_S))
            simulation.step(simulation.now_ns + time.monotonic_ns() - began_ns, ANSWER_S)
        else:
            _wait_readable(loop)

    def _follow(self, test: _Test, loop: int) -> None:
        simulation = self._simulation
        if not test.request:
            _wait_readable(loop, test.connection.fileno())
            self._receive(test)
        elif simulation.failure or simulation.now_ns >= test.request.until_ns or test.news.poll(0):
            self._answer(test)
        else:
            simulation.step(test.request.until_ns, WATCH_S)
            while simulation.is_in_round and not (simulation.failure or test.news.poll(0)):
                simulation.step(test.request.until_ns, WATCH_S)
            self._on_step()

    def _receive(self, test: _Test) -> None:
        if not _wait_readable(test.connection.fileno(), timeout_s=0):
            return
        with contextlib.suppress(ConnectionError):
            if packet := test.connection.recv(PACKET):
                request = test.request = wire.load(Advance, wire.decode(packet))
                if request.action:
                    self._simulation.record(b"", lambda: f"the test {request.action}")
                return
        test.close()
        self._test = None

    def _answer(self, test: _Test) -> None:
        simulation = self._simulation
        notes, test.notes = simulation.notes[test.notes :], len(simulation.notes)
        reached = Reached(simulation.now_ns, simulation.digest, simulation.failure, notes)
        test.request = None
        with contextlib.suppress(ConnectionError):  # `_receive` notices the exit
            test.connection.send(wire.encode(reached))

# SPDX-License-Identifier: GPL-2.0-or-later
"""Decides which kernel or timer runs next in virtual time, and keeps the digest of the run.

Time passes in rounds. In a round, each kernel that has work gets one slice, and all slices begin at
the same time. The clock then moves to the end of the longest. So whenever the host acts, no kernel
is ahead of it. If no kernel has work, the clock jumps to the next timer. This module does no I/O.
"""

from __future__ import annotations

import hashlib
import heapq
import itertools
import random
from collections.abc import Callable
from typing import Protocol

from ssi.host.replay.settings import NEVER, SECOND, Replay

SLICES_NS = 100_000, 900_000
"""A busy kernel's output leaves, and its input comes, at most one slice late."""


class Guest(Protocol):
    """A kernel that runs only during its slices."""

    wake_ns: int
    """When the kernel needs its next slice."""

    def begin_slice(self, now_ns: int, until_ns: int) -> None:
        """Let the kernel run until that time, or until it is idle."""

    def wait_for_slice(self, timeout_s: float) -> int | None:
        """Return the time at which the slice has ended; None after `timeout_s` real seconds."""

    def explain_delay(self) -> str:
        """Return why the current slice will never end, or an empty string."""


class Simulation:
    """The virtual clock of one cluster, with its kernels and timers."""

    def __init__(self, replay: Replay, trace: Callable[[str], object] | None = None) -> None:
        self.replay = replay
        self.now_ns = replay.epoch_ns
        self.trace = trace
        """Gets a line for each event."""
        self.guests: list[Guest] = []
        self.failure = ""
        """Why the run cannot continue."""
        self.notes: list[str] = []
        self.is_paused = False
        self.check_inputs: Callable[[], None] = lambda: None
        """Wakes the kernels to which the host has sent something."""
        self._chance = random.Random(replay.derive("slices"))
        self._digest = hashlib.sha256()
        self._timers: list[tuple[int, int, Callable[[], object]]] = []
        self._serials = itertools.count()
        self._round: list[Guest] = []
        """The kernels that have not finished their slices in this round."""
        self._running: Guest | None = None
        self._until_ns = self._ended_ns = 0

    @property
    def seconds(self) -> float:
        """The time since the run began."""
        return (self.now_ns - self.replay.epoch_ns) / SECOND

    @property
    def digest(self) -> str:
        """A digest of all events so far."""
        return self._digest.hexdigest()[:16]

    @property
    def is_in_round(self) -> bool:
        """Whether a kernel may be running, so that its descriptors must be left alone."""
        return bool(self._round or self._running)

    def record(self, event: bytes, describe: Callable[[], str]) -> None:
        """Add an event to the digest, and its description to the trace."""
        self._digest.update(event)
        if self.trace:
            self.trace(f"{self.seconds:.9f} s: {describe()}\n")

    def fail(self, why: str) -> None:
        """End the run."""
        self.failure = self.failure or f"the replay has stopped at {self.seconds:.6f} s: {why}"

    def call_at(self, time_ns: int, function: Callable[[], object]) -> None:
        """Call `function` at that time, after those that were set for it earlier."""
        heapq.heappush(self._timers, (time_ns, next(self._serials), function))

    def remove(self, guest: Guest) -> None:
        """Forget a kernel that has exited."""
        self.guests.remove(guest)
        self._round = [one for one in self._round if one is not guest]
        if self._running is guest:
            self._running = None

    def find_next(self) -> int:
        """Return the time of the next round or timer, which may be in the past."""
        self.check_inputs()
        timer_ns = self._timers[0][0] if self._timers else NEVER
        return 0 if self.is_in_round else min([timer_ns, *(one.wake_ns for one in self.guests)])

    def step(self, until_ns: int, timeout_s: float) -> None:
        """Run the next timer or round, or move the clock to `until_ns` if that is earlier.

        A round may end later than `until_ns`, because a deadline that expires without consequences
        must not change the run. The next call continues a round that exceeds `timeout_s`.
        """
        if not self.is_in_round:
            next_ns = self.find_next()
            self.now_ns = max(self.now_ns, min(next_ns, until_ns))
            if next_ns > self.now_ns:
                return
            if self._timers and self._timers[0][0] <= self.now_ns:
                heapq.heappop(self._timers)[2]()
                return
            self._round = [one for one in self.guests if one.wake_ns <= self.now_ns]
            self._chance.shuffle(self._round)
            self._until_ns = self.now_ns + self._chance.randrange(*SLICES_NS)
        self._continue_round(timeout_s)

    def _continue_round(self, timeout_s: float) -> None:
        while self.is_in_round:
            if not (guest := self._running):
                guest = self._running = self._round.pop()
                guest.begin_slice(self.now_ns, self._until_ns)
            if (ended_ns := guest.wait_for_slice(timeout_s)) is None:
                if why := guest.explain_delay():
                    self.fail(why)
                return
            self._running, self._ended_ns = None, max(self._ended_ns, ended_ns)
        self.now_ns = max(self.now_ns, self._ended_ns)

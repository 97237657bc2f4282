# SPDX-License-Identifier: GPL-2.0-or-later
"""The nodes' clocks agree: all nodes follow the init node's clock.

A node asks the init node for the time a few times and takes the quickest answer. The node slews its
own clock, or sets a clock that is far off. The uncertainty is half of the round trip.
"""

from __future__ import annotations

import asyncio
import ctypes
import logging
import time
from collections.abc import Callable

from ssi.common.errors import SsiError
from ssi.common.nodes import FEW
from ssi.common.wire import Record
from ssi.node.base.libc import LIBC
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call

logger = logging.getLogger(__name__)

EVERY_S = 8.0
TIMEOUT_S = 2.0
TURN_S = 0.5
"""The init node gets one node's requests in this time, however large the cluster is."""
SAMPLES = 4

CALM_S = 0.001
"""A smaller difference is left alone."""

STEP_S = 0.25
"""A larger difference is not slewed: slewing takes 2000 times as long as the difference."""


class ClockSample(Record):
    """The result of one request: how far the other clock is ahead, and the uncertainty."""

    ahead_s: float
    doubt_s: float


def take_sample(before_s: float, theirs_s: float, after_s: float) -> ClockSample:
    """Return the sample for another clock that showed `theirs_s` between two local times."""
    return ClockSample(theirs_s - (before_s + after_s) / 2, (after_s - before_s) / 2)


def correction(samples: list[ClockSample]) -> float:
    """Return the clock's correction in seconds: 0 if the difference is uncertain or tiny."""
    best = min(samples, key=lambda sample: sample.doubt_s)
    return best.ahead_s if abs(best.ahead_s) > max(best.doubt_s, CALM_S) else 0.0


def step_clock(by_s: float) -> None:
    """Move this kernel's date by `by_s` seconds at once."""
    time.clock_settime(time.CLOCK_REALTIME, time.time() + by_s)


def correct_clock(by_s: float) -> None:
    """Move this kernel's clock by `by_s` seconds: slowly if the correction is small."""
    if abs(by_s) > STEP_S:
        logger.warning("the clock is set by %+.3f s", by_s)
        step_clock(by_s)
        return
    timeval = (ctypes.c_long * 2)(0, round(by_s * 1e6))  # seconds, microseconds
    if LIBC.adjtime(timeval, None):
        logger.warning("adjtime: errno %d", ctypes.get_errno())


class GetTime(Request[float], kind="clock"):
    """Asks for the node's Unix time in seconds."""


class Clocks:
    """Keeps this node's clock with the init node's."""

    def __init__(self, cluster: Cluster, ics: Ics, *, is_virtual: bool) -> None:
        self._is_virtual = is_virtual
        """A virtual node boots with its host's time, and so can wait for a correction."""
        self.skew_s = 0.0
        """How far a tester wants this node's date to be ahead of the cluster's."""
        self.read_drift_s: Callable[[], float] = lambda: 0
        """Returns how much further the date is ahead by a tester's drift."""
        self._followed = 0
        self._cluster = cluster
        self._ics = ics
        ics.serve(GetTime.answered_by(self._answer))

    async def _answer(self, _: GetTime, __: Call) -> float:
        return self._read()

    def _read(self) -> float:
        return time.time() - self.skew_s - self.read_drift_s()

    async def run(self) -> None:
        """Correct the clock from time to time, and when there is another init node."""
        while True:
            leader = self._leader
            if leader is not None and leader != self._cluster.node:
                await self._wait_turn(leader)
                await self._follow(leader)
            await self._wait_other(leader)

    async def _wait_turn(self, leader: int) -> None:
        """Keep the nodes of a large cluster from opening their lines to `leader` all at once."""
        cluster = self._cluster
        if leader != self._followed and self._is_virtual and cluster.size > FEW:
            await cluster.changes.wait_for(lambda: cluster.node in cluster.state.view.members)
            await asyncio.sleep(TURN_S * sum(n < cluster.node for n in cluster.state.view.alive))
        self._followed = leader

    async def _wait_other(self, leader: int | None) -> None:
        pause_s = max(EVERY_S, TURN_S * self._cluster.size)
        await self._cluster.changes.wait_within(pause_s, lambda: self._leader != leader)

    @property
    def _leader(self) -> int | None:
        return self._cluster.state.view.init_node

    async def _follow(self, leader: int) -> None:
        try:
            samples = [await self._sample(leader)]
            while len(samples) < SAMPLES and abs(samples[-1].ahead_s) > CALM_S:
                samples.append(await self._sample(leader))
        except SsiError as error:
            logger.info("clock: %s", error)
            return
        if by_s := correction(samples):
            correct_clock(by_s)

    async def _sample(self, leader: int) -> ClockSample:
        before = self._read()
        theirs = await self._ics.ask(leader, GetTime(), timeout_s=TIMEOUT_S)
        return take_sample(before, theirs, self._read())

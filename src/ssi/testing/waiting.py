# SPDX-License-Identifier: GPL-2.0-or-later
"""Polls a condition until it holds or a deadline passes."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from ssi.host.cluster.client.clock import Clock, find_own_clock
from ssi.host.cluster.client.job import WAIT_S

T = TypeVar("T")


def wait_until(check: Callable[[], T | None], what: str = "", *, timeout: float = WAIT_S) -> T:
    """Call `check` repeatedly until it returns a true value, and return that value.

    Raises TimeoutError after `timeout` seconds. `what` describes the condition in that error's
    message, for example "the leader has changed". During a replay, it waits in virtual time.
    """
    __tracebackhide__ = True
    return poll(find_own_clock(), check, what, timeout)


def poll(clock: Clock, check: Callable[[], T | None], what: str, timeout: float) -> T:
    """Like `wait_until`, with a given clock."""
    __tracebackhide__ = True
    began = clock.read()
    while not (result := check()):
        waited_s = clock.read() - began
        if waited_s >= timeout:
            raise TimeoutError(
                f"timed out after {timeout:g} s waiting until {what or 'the condition holds'}"
            )
        # Each check takes CPU time from the work that is awaited.
        clock.sleep(min(0.1 + waited_s / 20, 1))
    return result

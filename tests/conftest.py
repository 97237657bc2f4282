# SPDX-License-Identifier: GPL-2.0-or-later
"""A time limit that holds in every phase of a test, and facts about the machine."""

from __future__ import annotations

import signal
import threading
import time

import pytest

LOOK_S = 0.05
PAUSE_S = 0.5
AGAIN_S = 30


class Pauses:
    """Times in which the machine did not run this process, though it wanted to; seconds."""

    def __init__(self) -> None:
        self.seen: list[float] = []
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._look, daemon=True)
        self._thread.start()

    def _look(self) -> None:
        began = time.monotonic()
        while not self._ended.wait(LOOK_S):
            now = time.monotonic()
            if now - began > PAUSE_S:
                self.seen.append(now - began)
            began = now

    def end(self) -> None:
        """Stop watching for pauses."""
        self._ended.set()
        self._thread.join()


PAUSES = pytest.StashKey[Pauses]()


def pytest_configure(config: pytest.Config) -> None:
    # A shell's background job ignores these, and the tests' commands would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGQUIT, signal.SIG_DFL)
    if not hasattr(config, "workerinput"):
        config.stash[PAUSES] = Pauses()


def pytest_unconfigure(config: pytest.Config) -> None:
    if pauses := config.stash.get(PAUSES, None):
        pauses.end()


LIMIT = pytest.StashKey[object]()


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item, settings):
    """Interrupt a late test again and again: the test's cleanup may hang as well."""
    item.stash[LIMIT] = settings
    is_set = yield
    if signal.getitimer(signal.ITIMER_REAL)[0]:
        signal.setitimer(signal.ITIMER_REAL, settings.timeout, AGAIN_S)
    return is_set


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item):
    """Give the teardown a new limit: pytest-timeout drops the limit when a test fails."""
    if settings := item.stash.get(LIMIT, None):
        item.config.hook.pytest_timeout_set_timer(item=item, settings=settings)


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Say how often the machine stood still: a test may miss a deadline by that."""
    if seen := config.stash[PAUSES].seen:
        terminalreporter.write_line(
            f"The machine stood still {len(seen)} times, for {max(seen):.1f} s at most: "
            "a test may have missed its deadline by that."
        )

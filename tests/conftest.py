# SPDX-License-Identifier: GPL-2.0-or-later
"""Time limits for each phase of a test and for long tests, and a record of the host's pauses."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import hypothesis
import pytest

from support.pauses import Pauses

AGAIN_S = 30

# No example is timed: the host may be busy. Examples may share a test's directory.
hypothesis.settings.register_profile(
    "untimed",
    deadline=None,
    suppress_health_check=["too_slow", "function_scoped_fixture"],
)
hypothesis.settings.load_profile("untimed")


def pytest_addoption(parser):
    parser.addoption("--excuses", type=Path, help="record which failures may run again, as JSON")


def pytest_configure(config: pytest.Config) -> None:
    # A shell's background job ignores these, and the tests' commands would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGQUIT, signal.SIG_DFL)
    config.pluginmanager.register(Pauses(config))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Skip a long test after LONG_TESTS_UNTIL, in seconds since the epoch; .ci/run sets it."""
    until = float(os.environ.get("LONG_TESTS_UNTIL", "inf"))
    if item.get_closest_marker("long") and time.time() > until:
        pytest.skip(f"no time is left for the long tests of {item.path.name}")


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

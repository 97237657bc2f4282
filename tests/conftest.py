# SPDX-License-Identifier: GPL-2.0-or-later
"""The choice of the short set, time limits for each phase of a test, and the plugins."""

from __future__ import annotations

import collections
import gc
import signal
from pathlib import Path

import hypothesis
import pytest

from support.marks import is_short
from support.pauses import Pauses
from support.portable import add_missing_calls
from support.results import Recorder, read_durations

AGAIN_S = 30

add_missing_calls()

# No example is timed: the host may be busy. Examples may share a test's directory.
hypothesis.settings.register_profile(
    "untimed",
    deadline=None,
    suppress_health_check=["too_slow", "function_scoped_fixture"],
)
hypothesis.settings.load_profile("untimed")


def pytest_addoption(parser):
    parser.addoption("--short", action="store_true", help="run only the tests of `make test`")
    parser.addoption("--results", type=Path, metavar="FILE", help="append each file's result")


def pytest_configure(config: pytest.Config) -> None:
    # A shell's background job ignores these, and the tests' commands would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGQUIT, signal.SIG_DFL)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:  # nohup; no command inherits a handler
        signal.signal(signal.SIGHUP, lambda *_: None)
    # With Python's default of 700, the simulations spend a fifth of their time collecting garbage.
    gc.set_threshold(20_000)
    config.pluginmanager.register(Pauses())
    if (path := config.getoption("results")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(path))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    """Choose the tests, and run the longest files first: the workers then end together."""
    if config.getoption("short"):
        config.hook.pytest_deselected(items=[item for item in items if not is_short(item)])
        items[:] = filter(is_short, items)
    durations, of_file = read_durations(), collections.Counter()
    for item in items:
        of_file[item.path] += durations.get(item.nodeid, 0)
    items.sort(key=lambda item: (-of_file[item.path], item.path))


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

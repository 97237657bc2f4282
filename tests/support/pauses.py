# SPDX-License-Identifier: GPL-2.0-or-later
"""A pytest plugin: each failure's record says whether the host withheld its CPUs during the test.

A shared virtual machine may stand still for longer than a deadline or a machine's watchdog allows.
That is the only failure that tools/run_tests.py runs again.
"""

from __future__ import annotations

import json
import re
import threading
from time import monotonic, sleep  # some tests replace the functions in their module

import pytest

LOOK_S = 0.1
WITHHELD_S = 5.0
"""The shortest deadline in the product. A test must hold through any shorter pause."""

LATE = re.compile(r"not within \d|TimeoutExpired|pexpect\S*TIMEOUT|was lost|did not answer")
NEVER = re.compile(r"Traceback \(most recent call last\)|Timeout \(>[\d.]+s\) from pytest-timeout")


def find_excuse(failure, pause_s):
    """Return why a failure may be run again; empty for a traceback, a hang or a wrong value."""
    if pause_s >= WITHHELD_S and LATE.search(failure) and not NEVER.search(failure):
        return f"the host stood still for {pause_s:.1f} s during the test"
    return ""


class Pauses:
    """Measures how long the host did not run a thread that only sleeps."""

    def __init__(self, config):
        self._config = config
        self._longest_s = 0.0
        self._looked = monotonic()
        self._excuses = {}
        threading.Thread(target=self._look, daemon=True).start()

    def _look(self):
        while True:
            sleep(LOOK_S)
            self._note()

    def _note(self):
        before, self._looked = self._looked, monotonic()
        self._longest_s = max(self._longest_s, self._looked - before)

    def pytest_runtest_logstart(self):
        self._note()
        self._longest_s = 0.0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if report.failed and call.excinfo:
            self._note()
            report.excuse = find_excuse(call.excinfo.exconly(), self._longest_s)
            report.sections.append(("host", f"its longest pause took {self._longest_s:.1f} s"))
        return report

    def pytest_runtest_logreport(self, report):
        if report.failed and self._excuses.get(report.nodeid) != "":
            self._excuses[report.nodeid] = getattr(report, "excuse", "")

    def pytest_collectreport(self, report):
        self.pytest_runtest_logreport(report)

    def pytest_sessionfinish(self):
        path = self._config.getoption("excuses")
        if path and not hasattr(self._config, "workerinput"):
            path.write_text(json.dumps(self._excuses))

# SPDX-License-Identifier: GPL-2.0-or-later
"""A pytest plugin: each failure's record says whether the host withheld its CPUs during the test.

A shared virtual machine may stand still for longer than a deadline or a machine's watchdog allows.
"""

from __future__ import annotations

import threading
from time import monotonic, sleep  # some tests replace the functions in their module

import pytest

LOOK_S = 0.1


class Pauses:
    """Measures how long the host did not run a thread that only sleeps."""

    def __init__(self):
        self._longest_s = 0.0
        self._looked = monotonic()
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
            report.sections.append(("host", f"its longest pause took {self._longest_s:.1f} s"))
        return report

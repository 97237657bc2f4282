# SPDX-License-Identifier: GPL-2.0-or-later
"""tools/run_tests.py with a real pytest: which tests run twice, and which are skipped."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time

import pytest

from ssi.host.paths import TOP
from support.pauses import find_excuse

ONCE = """\
import os, pathlib, subprocess
def test_once():
    if not pathlib.Path("ran").exists():
        pathlib.Path("ran").touch()
        if {pause_s}:
            subprocess.run(["sh", "-c", "kill -STOP $PPID; sleep {pause_s}; kill -CONT $PPID"])
        raise AssertionError("not within 60 s: the answer")
"""

LONG = """\
import pytest
def test_short():
    pass
@pytest.mark.long
def test_long():
    raise AssertionError
"""


def run_tests(directory, tests, long_until=float("inf")):
    shutil.copy(TOP / "tests/conftest.py", directory)
    (directory / "test_once.py").write_text(tests)
    variables = {"PYTHONPATH": str(TOP / "tests"), "LONG_TESTS_UNTIL": str(long_until)}
    return subprocess.run(
        [sys.executable, TOP / "tools/run_tests.py", ".", "-xra"], cwd=directory, text=True,
        env={**os.environ, **variables}, capture_output=True, check=False,
    )  # fmt: skip


@pytest.mark.parametrize(("late_s", "status"), [(-600, 1), (1, 0)])
def test_a_long_test_is_skipped_when_the_time_is_over(tmp_path, late_s, status):
    done = run_tests(tmp_path, LONG, time.time() - late_s)
    assert done.returncode == status, done
    assert "1 passed" in done.stdout
    assert ("no time is left for the long tests of test_once.py" in done.stdout) == (not status)


def test_a_second_run_skips_no_long_test(tmp_path):
    done = run_tests(tmp_path, ONCE.format(pause_s=6) + LONG, time.time())
    assert done.returncode == 1, done
    assert "FAILED test_once.py::test_long" in done.stdout


@pytest.mark.parametrize(("pause_s", "status"), [(0, 1), (6, 0)])
def test_only_a_pause_of_the_host_earns_a_second_run(tmp_path, pause_s, status):
    done = run_tests(tmp_path, ONCE.format(pause_s=pause_s))
    assert done.returncode == status, done
    assert ("Run a second time: test_once.py::test_once: the host" in done.stdout) == (not status)


@pytest.mark.parametrize("failure", [
    "AssertionError: assert 65535 == 9",
    "AssertionError: node2 was lost\nTraceback (most recent call last):",
    "Failed: Timeout (>600.0s) from pytest-timeout.",
])  # fmt: skip
def test_no_pause_excuses_a_wrong_value_a_traceback_or_a_hang(failure):
    assert not find_excuse(failure, 100)

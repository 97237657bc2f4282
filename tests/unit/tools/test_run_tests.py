# SPDX-License-Identifier: GPL-2.0-or-later
"""tools/run_tests.py with a real pytest, whose one test fails only the first time."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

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


@pytest.mark.parametrize(("pause_s", "status"), [(0, 1), (6, 0)])
def test_only_a_pause_of_the_host_earns_a_second_run(tmp_path, pause_s, status):
    shutil.copy(TOP / "tests/conftest.py", tmp_path)
    (tmp_path / "test_once.py").write_text(ONCE.format(pause_s=pause_s))
    done = subprocess.run(
        [sys.executable, TOP / "tools/run_tests.py", ".", "-x"], cwd=tmp_path, text=True,
        env={**os.environ, "PYTHONPATH": str(TOP / "tests")}, capture_output=True, check=False,
    )  # fmt: skip
    assert done.returncode == status, done
    assert ("Run a second time: test_once.py::test_once: the host" in done.stdout) == (not status)


@pytest.mark.parametrize("failure", [
    "AssertionError: assert 65535 == 9",
    "AssertionError: node2 was lost\nTraceback (most recent call last):",
    "Failed: Timeout (>600.0s) from pytest-timeout.",
])  # fmt: skip
def test_no_pause_excuses_a_wrong_value_a_traceback_or_a_hang(failure):
    assert not find_excuse(failure, 100)

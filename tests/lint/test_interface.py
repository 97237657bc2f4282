# SPDX-License-Identifier: GPL-2.0-or-later
"""Everything in tests/interface.txt is promised to users (docs/compatibility.md)."""

from __future__ import annotations

import subprocess
import sys

import pytest

from ssi.host.paths import TOP

LISTED = set((TOP / "tests/interface.txt").read_text().splitlines())


@pytest.fixture(scope="module")
def offered():
    argv = [sys.executable, "-P", TOP / "tools/interface.py"]
    text = subprocess.check_output(argv, env={"PYTHONPATH": str(TOP / "src")}, text=True)
    return set(text.splitlines())


def test_nothing_has_been_removed(offered):
    assert not sorted(LISTED - offered), "users rely on these items: keep them working"


def test_everything_is_listed(offered):
    assert not sorted(offered - LISTED), "run `make reference`"

# SPDX-License-Identifier: GPL-2.0-or-later
"""`make test-all` has every file, and knows where it has stopped."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from ssi.host.paths import TOP
from support.parts import Part, describe, join_parts, list_open, read_parts
from support.results import name_commit, read_results

FILES = {
    "test_a.py": "def test_one(): pass\ndef test_two(): pass\n",
    "test_b.py": "def test_one(): assert 0\ndef test_two(): pass\n",
    "test_c.py": "def test_one(): pass\ndef test_two(): raise KeyboardInterrupt\n",
}


def test_each_file_is_in_one_part():
    parts = read_parts()
    files = sorted(TOP / file for part in parts for file in part.files)
    assert files == sorted(TOP.glob("tests/**/test_*.py"))
    assert all(part.all_files for part in parts)


@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_only_a_whole_file_counts_as_passed(tmp_path, workers):
    shutil.copy(TOP / "tests/conftest.py", tmp_path)
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    environment = {**os.environ, "PYTHONPATH": f"{TOP}/src:{TOP}/tests"}
    argv = [sys.executable, "-m", "pytest", "--results=results", workers]
    subprocess.run(argv, cwd=tmp_path, env=environment, check=False)
    part, results = Part("all", [*FILES]), read_results(tmp_path / "results")
    assert list_open(part, results, {name_commit()}) == ["test_b.py", "test_c.py"]
    assert list_open(part, results, {"another"}) == part.files
    assert describe(part, results).startswith("FAILED: test_b.py")


def test_parts_share_the_workers_unless_they_need_root_or_all_cpus():
    alone, root = Part("size", ["c"], alone=True), Part("machines", ["d"], root=True)
    parts = [Part("unit", ["a"]), alone, Part("moves", ["b"]), root]
    assert join_parts(parts) == [Part("unit, moves", ["a", "b"]), alone, root]

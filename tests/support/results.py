# SPDX-License-Identifier: GPL-2.0-or-later
"""The record of which files of tests have passed on which commit, and the tests' durations."""

from __future__ import annotations

import collections
import json
import shutil
import subprocess

import pytest

from ssi.host.build.digest import digest_files, digest_text
from ssi.host.paths import TOP
from support.tree import list_files

DURATIONS = TOP / "tests/durations.txt"
HEAD = "# Seconds of each test that takes a second or more. `make durations` writes this file.\n"


def ask_git(*words):
    if not shutil.which("git"):
        return ""
    done = subprocess.run(["git", "-C", TOP, *words], capture_output=True, check=False)
    return done.stdout.decode(errors="replace").strip()


def name_commit():
    """Return the commit; a digest follows it if the tree has changes."""
    commit = ask_git("rev-parse", "HEAD")[:8]
    if commit and not ask_git("status", "--porcelain"):
        return commit
    return f"{commit}+{digest_text(str(digest_files(list_files(), TOP)))[:6]}"


def read_durations():
    lines = (line.split(maxsplit=1) for line in DURATIONS.read_text().splitlines()[1:])
    return {test: int(seconds) for seconds, test in lines}


def write_durations(results):
    """Take the durations of the files that have passed; keep those of the other files."""
    passed = {file: result for file, result in results.items() if not result["failed"]}
    durations = {
        test: seconds
        for test, seconds in read_durations().items()
        if (file := test.partition("::")[0]) not in passed and (TOP / file).exists()
    }
    for result in passed.values():
        durations |= result["seconds"]
    kept = sorted(test for test, seconds in durations.items() if seconds >= 1)
    DURATIONS.write_text(HEAD + "".join(f"{durations[test]:4.0f} {test}\n" for test in kept))


def read_results(path):
    """Return the last result of each file."""
    lines = path.read_text().splitlines() if path.exists() else []
    return {result["file"]: result for result in map(json.loads, lines)}


class Recorder:
    """A pytest plugin: appends a line when a file's last test has ended, or one has failed."""

    def __init__(self, path):
        path.parent.mkdir(parents=True, exist_ok=True)
        self._path = path
        self._commit = name_commit()
        self._left = collections.Counter()
        self._results = collections.defaultdict(
            lambda: {"failed": [], "skipped": [], "seconds": collections.Counter()}
        )

    def pytest_collection_finish(self, session):
        self.pytest_xdist_node_collection_finished([item.nodeid for item in session.items])

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        self._left = self._left or collections.Counter(one.partition("::")[0] for one in ids)

    def pytest_collectreport(self, report):
        if report.failed:
            self.pytest_runtest_logreport(report)

    def pytest_runtest_logreport(self, report):
        file = report.nodeid.partition("::")[0]
        result = self._results[file]
        result["seconds"][report.nodeid] += getattr(report, "duration", 0)
        if not report.passed and not hasattr(report, "wasxfail"):
            result["failed" if report.failed else "skipped"].append(report.nodeid)
        if report.when == "teardown":
            self._left[file] -= 1
        if report.failed or not self._left[file]:
            with self._path.open("a") as lines:
                lines.write(json.dumps({"file": file, "commit": self._commit, **result}) + "\n")

# SPDX-License-Identifier: GPL-2.0-or-later
"""Run the tests that boot clusters, and rerun the failed tests: `test_clusters.py WORKERS`.

The product still has rare races, and a run meets a few of them. So this script reruns failed
tests, one at a time and on new clusters. The script then
names the tests that passed only the second time; their logs are kept for inspection.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parent.parent
PYTEST = [sys.executable, "-P", "-m", "pytest", "-m", "(node or cluster) and not slow"]
FAILED = TOP / ".pytest_cache/v/cache/lastfailed"
TESTS_FAILED = 1
MOST = 10
"""More failures than this are no accident."""


def run(*options: str) -> int:
    """Run pytest with `options`; return its exit status."""
    return subprocess.run([*PYTEST, *options], cwd=TOP, check=False).returncode


def failed() -> list[str]:
    """Return the tests that failed in the last run."""
    return sorted(json.loads(FAILED.read_text()))


def choose_again(tests: list[str]) -> list[str]:
    """Return the files to rerun for `tests`: whole files, as some tests build on earlier tests."""
    return sorted({test.partition("::")[0] for test in tests})


def main(workers: str) -> int:
    """Run the cluster tests; return the overall exit status."""
    FAILED.unlink(missing_ok=True)
    in_order = ("--dist", "loadfile", "--no-loadscope-reorder")
    status = run("tests/cluster", "-n", workers, *in_order, "--durations=15")
    if status != TESTS_FAILED or len(first := failed()) > MOST:
        return status
    print(f"\n{len(first)} failed; once more, one after the other:", flush=True)
    status = run(*choose_again(first))
    if status == 0:
        print("Failed at first, and passed when run again; the logs are in build/test-logs:")
        print(*first, sep="\n")
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

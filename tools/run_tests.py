# SPDX-License-Identifier: GPL-2.0-or-later
"""Run tests that boot kernels: `run_tests.py DIRECTORY [OPTION...]`, with pytest's options.

A failure is final, unless the record of each failed test shows that the host stood still during the
test (tests/support/pauses.py). Only then do the failed files run a second time, and the script
prints why.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

PYTEST = [sys.executable, "-P", "-m", "pytest"]
TESTS_FAILED = 1


def main(directory: str, *options: str) -> int:
    """Run the tests; return the overall exit status."""
    with tempfile.TemporaryDirectory() as scratch:
        record = Path(scratch) / "excuses.json"
        status = subprocess.call([*PYTEST, f"--excuses={record}", *options, directory])
        if status != TESTS_FAILED or not record.exists():
            return status
        excuses: dict[str, str] = json.loads(record.read_text())
    if not (excuses and all(excuses.values())):
        return status
    # Whole files, as some tests build on earlier tests. With -x, later files have not run yet.
    files = sorted({test.partition("::")[0] for test in excuses})
    os.environ.pop("LONG_TESTS_UNTIL", None)  # a test that has failed must not be skipped
    status = subprocess.call([*PYTEST, *options, *([directory] if "-x" in options else files)])
    for test, excuse in excuses.items():
        print(f"Run a second time: {test}: {excuse}")
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

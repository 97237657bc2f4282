# SPDX-License-Identifier: GPL-2.0-or-later
"""suite.py RESULTS moved|stays MODULE...: runs CPython's tests, and writes each outcome to RESULTS.

With "moved", the tests' processes are moved all the time, as far as they can move.
"""

import itertools
import subprocess
import sys
import time
import unittest


class Result(unittest.TestResult):
    def startTest(self, test):
        super().startTest(test)
        self.began = time.monotonic()
        for found in self.errors, self.failures, self.skipped:
            found.clear()

    def stopTest(self, test):
        super().stopTest(test)
        bad = self.errors + self.failures
        outcome = "failed" if bad else "skipped" if self.skipped else "passed"
        with open(RESULTS, "a") as file:
            reason = bad[0][1].strip()[-400:] if bad else ""
            print(test.id(), outcome, f"{time.monotonic() - self.began:.1f}s {reason!r}", file=file)


def move_all(child):
    moves = 0
    for node in itertools.cycle("231"):
        if child.poll() is not None:
            return moves
        found = subprocess.run(["pgrep", "-P", str(child.pid)], capture_output=True, check=False)
        for pid in *found.stdout.split()[:2], str(child.pid):
            done = subprocess.run(["migrate", node, pid], capture_output=True, check=False)
            moves += not done.returncode
        time.sleep(0.1)
    return moves


if __name__ == "__main__":
    RESULTS, how, *modules = sys.argv[1:]
    if how == "moved":
        words = [sys.executable, sys.argv[0], RESULTS, "stays", *modules]
        with subprocess.Popen(words, stdout=sys.stderr) as runner:
            print(move_all(runner))
        sys.exit(runner.returncode)
    from test import support

    support.use_resources, support.verbose = [], 0
    unittest.defaultTestLoader.loadTestsFromNames(f"test.{one}" for one in modules).run(Result())

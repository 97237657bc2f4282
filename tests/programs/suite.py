# SPDX-License-Identifier: GPL-2.0-or-later
"""suite.py RESULTS moved|stays MODULE...: runs CPython's tests, and writes each outcome to RESULTS.

In place of modules, the paths of coreutils' test scripts may stand.

With "moved", the tests' processes are moved all the time, as far as they can move.
"""

import itertools
import os
import signal
import subprocess
import sys
import time
import unittest

ALARM = signal.alarm
HANGS_S = 400


class Result(unittest.TestResult):
    def startTest(self, test):
        super().startTest(test)
        self.began = time.monotonic()
        # These tests copy 4 MB between alarm(1) and their write, and hang if the alarm comes first.
        # A move during that copy can take 2 s.
        is_short = "SUITE_MOVES" in os.environ and "test_interrupted_write" in test.id()
        signal.alarm = (lambda seconds: ALARM(10 * seconds)) if is_short else ALARM
        for found in self.errors, self.failures, self.skipped:
            found.clear()

    def stopTest(self, test):
        super().stopTest(test)
        bad = self.errors + self.failures
        outcome = "failed" if bad else "skipped" if self.skipped else "passed"
        with open(RESULTS, "a") as file:
            reason = bad[0][1].strip()[-400:] if bad else ""
            print(test.id(), outcome, f"{time.monotonic() - self.began:.1f}s {reason!r}", file=file)


class Script(unittest.FunctionTestCase):
    def __init__(self, path):
        super().__init__(self.check)
        self.path = path

    def id(self):
        return self.path

    def check(self):
        top, programs = self.path.partition("/tests/")[0], " ".join(os.listdir("/usr/bin"))
        variables = {"srcdir": top, "built_programs": programs, "LC_ALL": "C", "AWK": "awk"}
        done = subprocess.run(
            ["bash", "-c", 'exec 9>&2; . "$0"', self.path],
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )
        assert done.returncode == 0, (done.stdout + done.stderr)[-300:]


def move_all(child):
    moves, began = 0, time.time()
    for node in itertools.cycle("231"):
        if child.poll() is not None:
            return moves
        if (
            time.time() - (os.stat(RESULTS).st_mtime if os.path.exists(RESULTS) else began)
            > HANGS_S
        ):
            child.send_signal(signal.SIGABRT)  # prints the tracebacks of the test that hangs
        found = subprocess.run(["pgrep", "-P", str(child.pid)], capture_output=True, check=False)
        for pid in *found.stdout.split()[:2], str(child.pid):
            done = subprocess.run(["migrate", node, pid], capture_output=True, check=False)
            moves += not done.returncode
        time.sleep(0.1)
    return moves


if __name__ == "__main__":
    RESULTS, how, *modules = sys.argv[1:]
    if how == "moved":
        words = [sys.executable, "-X", "faulthandler", sys.argv[0], RESULTS, "stays", *modules]
        os.environ["SUITE_MOVES"] = "1"
        with subprocess.Popen(words, stdout=sys.stderr) as runner:
            print(move_all(runner))
        sys.exit(runner.returncode)
    if modules[0].endswith(".sh"):
        unittest.TestSuite(map(Script, modules)).run(Result())
        sys.exit()
    from test import support

    support.use_resources, support.verbose = [], 0
    unittest.defaultTestLoader.loadTestsFromNames(f"test.{one}" for one in modules).run(Result())

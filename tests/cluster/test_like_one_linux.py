# SPDX-License-Identifier: GPL-2.0-or-later
"""CPython's own tests have the same outcomes on one node, placed elsewhere, and while moved."""

import re

import pytest

from ssi.host.paths import TOP
from support.packages import install_packages

OWN_CLUSTER = ("-m", "600")

POOLS = "test_multiprocessing_spawn.test_processes.WithProcessesTest"
SUITES = {
    **{name: [f"test_{name}"] for name in ("subprocess", "os", "io", "signal", "select", "socket")},
    "multiprocessing": [
        POOLS + name for name in ("Array", "Connection", "Event", "Lock", "Pool", "Queue", "Value")
    ],
}
COMMANDS = {
    "plain": 'python3 /root/suite.py results stays "$@"',
    # A parent away from its home could place nothing.
    "placed": "SSI_ELSEWHERE=1 bash-ll -c "
    """'onnode -p 1 python3 /root/suite.py results stays "$@"' - "$@" """,
    "moved": 'python3 /root/suite.py results moved "$@" >moves && [ "$(cat moves)" -gt 0 ]',
}
TIMED = re.compile(r"Timerfd|leak_fast_process|reentrant_write|timeout|Timeout")
"""These tests allow less time for a step than a move or a start on another node takes."""


def run_suite(cluster, how, names):
    script = f"cd $(mktemp -d); chmod 755 .; {{ {COMMANDS[how]}; }} >&2 && cat results"
    result = cluster.try_run(1, "sh", "-c", script, "-", *names, timeout_s=900)
    assert result.status == 0, result
    rows = (line.split(maxsplit=2) for line in result.out.splitlines())
    return {name: (outcome, reason) for name, outcome, reason in rows if not TIMED.search(name)}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("suite", SUITES)
def test_the_outcomes_are_those_of_one_node(trio, suite):
    install_packages(trio, "libpython3.13-testsuite")
    trio.write_program("/root/suite.py", (TOP / "tests/programs/suite.py").read_text())
    right = run_suite(trio, "plain", SUITES[suite])
    passed = [name for name, (outcome, _) in right.items() if outcome == "passed"]
    assert len(passed) > len(right) / 2
    found = {how: run_suite(trio, how, SUITES[suite]) for how in ("placed", "moved")}
    wrong = [
        f"{how}: {name}: {its[name]}"
        for how, its in found.items() for name in passed if its[name][0] != "passed"
    ]  # fmt: skip
    assert not wrong, "\n".join(wrong)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The tests of CPython and coreutils end alike on one node, placed elsewhere, and while moved."""

import contextlib
import re

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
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
TIMED = re.compile(r"Timerfd|leak_fast_process|timeout|Timeout")
"""These tests allow less time for a step than a move or a start on another node takes."""


def run_suite(cluster, how, names):
    script = f"cd $(mktemp -d); chmod 755 .; {{ {COMMANDS[how]}; }} >&2 && cat results"
    result = cluster.try_run(1, "sh", "-c", script, "-", *names, timeout_s=900)
    assert result.status == 0, result
    rows = (line.split(maxsplit=2) for line in result.out.splitlines())
    return {name: (outcome, reason) for name, outcome, reason in rows if not TIMED.search(name)}


def check_outcomes(trio, names):
    trio.write_program("/root/suite.py", (TOP / "tests/programs/suite.py").read_text())
    right = run_suite(trio, "plain", names)
    passed = [name for name, (outcome, _) in right.items() if outcome == "passed"]
    assert len(passed) > len(right) / 2, right
    found = {how: run_suite(trio, how, names) for how in ("placed", "moved")}
    wrong = [
        f"{how}: {name}: {its[name]}"
        for how, its in found.items()
        for name in passed
        if its[name][0] != "passed"
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("suite", SUITES)
def test_the_outcomes_are_those_of_one_node(trio, suite):
    install_packages(trio, "libpython3.13-testsuite")
    check_outcomes(trio, SUITES[suite])


def list_records(trio):
    words = "grep", "-r", "", "/run/ssi/ghosts", "/run/ssi/bodies"
    said = "".join(trio.try_run(node, *words, ramdisk=True).out for node in (1, 2, 3))
    return set(said.splitlines())


GET_COREUTILS = """
cd /root; mkdir -p lists/partial
cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list | sed -n 's/^deb /deb-src /p' >source.list
set -- -o Dir::Etc::SourceList=/root/source.list -o Dir::Etc::SourceParts=- \\
    -o Dir::State::Lists=/root/lists -o Acquire::Check-Valid-Until=false
apt-get "$@" update
apt-get "$@" source --download-only coreutils
mkdir -p coreutils
tar -C coreutils --strip-components=1 --wildcards -xf *.orig.tar.xz '*/tests' '*/init.cfg'
# Its 4000 reads of another node's FIFO take 8 s on a busy host.
sed -i 's/timeout 10 dd of=/timeout 100 dd of=/' coreutils/tests/misc/tee.sh
"""
SCRIPTS = (
    "cat/cat-buf",
    "cat/cat-self",
    "cp/cp-parents",
    "cp/sparse-to-pipe",
    "dd/misc",
    "dd/reblock",
    "dd/not-rewound",
    "dd/skip-seek2",
    "head/head-pos",
    "misc/nohup",
    "misc/sync",
    "misc/tee",
    "nice/nice",
    "rm/deep-1",
    "seq/seq-epipe",
    "split/filter",
    "stat/stat-hyphen",
    "tail/pid-pipe",
    "tail/pipe-f2",
    "tail/start-middle",
    "touch/fifo",
    "wc/wc-files0",
)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("scripts", [SCRIPTS, ["sort/sort-compress"]], ids=["tools", "many-starts"])
def test_the_scripts_of_coreutils_end_as_on_one_node(trio, scripts):
    install_packages(trio, "xz-utils")
    trio.run(1, "sh", "-ec", GET_COREUTILS)
    before = list_records(trio)
    check_outcomes(trio, [f"/root/coreutils/tests/{name}.sh" for name in scripts])
    with contextlib.suppress(TimeoutError):
        wait_until(lambda: list_records(trio) <= before, "the records end with the processes")
    assert not list_records(trio) - before

# SPDX-License-Identifier: GPL-2.0-or-later
"""Programs end alike on one node, placed elsewhere, and while moved; for root and for a user."""

import contextlib
import re

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.packages import install_packages
from support.runtimes import RUNTIMES, install_runtime

OWN_CLUSTER = ("-m", "600")

POOLS = "test_multiprocessing_spawn.test_processes.WithProcessesTest"
SUITES = {
    **{name: [f"test_{name}"] for name in ("subprocess", "os", "io", "signal", "select", "socket")},
    "multiprocessing": [
        POOLS + name for name in ("Array", "Connection", "Event", "Lock", "Pool", "Queue", "Value")
    ],
}
COMMANDS = {
    "plain": 'python3 /srv/suite.py results stays "$@"',
    # A parent away from its home could place nothing.
    "placed": "SSI_ELSEWHERE=1 bash-ll -c "
    """'onnode -p 1 python3 /srv/suite.py results stays "$@"' - "$@" """,
    "moved": 'python3 /srv/suite.py results moved "$@" >moves && [ "$(cat moves)" -gt 0 ]',
}
TIMED = re.compile(r"Timerfd|leak_fast_process|timeout|Timeout|test_repr_r?lock")
"""These tests allow less time for a step than a move or a start on another node takes."""


@pytest.fixture(params=["root", "normal"])
def user(trio, request):
    trio.run(1, "sh", "-c", "id normal || useradd -m normal")
    return request.param


def run_script(cluster, user, script, *words):
    script = f"cd $(mktemp -d); chmod 755 .; {script}"
    as_user = "runuser", "-u", user, "--"
    result = cluster.try_run(1, *as_user, "sh", "-c", script, "-", *words, timeout_s=900)
    assert result.status == 0, result
    return result.out


def run_suite(cluster, user, how, names):
    results = run_script(cluster, user, f"{{ {COMMANDS[how]}; }} >&2 && cat results", *names)
    rows = (line.split(maxsplit=2) for line in results.splitlines())
    return {name: (outcome, reason) for name, outcome, reason in rows if not TIMED.search(name)}


def check_outcomes(trio, user, names):
    trio.write_program("/srv/suite.py", (TOP / "tests/programs/suite.py").read_text())
    right = run_suite(trio, user, "plain", names)
    passed = [name for name, (outcome, _) in right.items() if outcome == "passed"]
    assert len(passed) > len(right) / 2, right
    found = {how: run_suite(trio, user, how, names) for how in ("placed", "moved")}
    wrong = [
        f"{how}: {name}: {its[name]}"
        for how, its in found.items()
        for name in passed
        if its[name][0] != "passed"
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("suite", SUITES)
def test_the_outcomes_are_those_of_one_node(trio, user, suite):
    install_packages(trio, "libpython3.13-testsuite")
    check_outcomes(trio, user, SUITES[suite])


PLACED = """SSI_ELSEWHERE=1 bash-ll -c 'onnode -p 1 "$@"' - "$@" """
MOVED = """
"$@" & moves=0
while kill -0 $! 2>/dev/null; do
    for node in 2 3 1; do
        sleep 0.3; migrate {options} $node $! && moves=$((moves + 1))
    done
done >&2
wait $! && [ $moves -ge 3 ]
"""


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_a_runtime_prints_what_it_does_on_one_node(trio, user, runtime):
    words = *install_runtime(trio, runtime).split(), "30"
    right = run_script(trio, user, '"$@"', *words)
    assert len(right.splitlines()) == 30
    for script in PLACED, MOVED.format(options=""), MOVED.format(options="--tree"):
        assert run_script(trio, user, script, *words) == right, script


def list_records(trio):
    words = "grep", "-r", "", "/run/ssi/ghosts", "/run/ssi/bodies"
    said = "".join(trio.try_run(node, *words, ramdisk=True).out for node in (1, 2, 3))
    return set(said.splitlines())


GET_COREUTILS = """
cd /srv; mkdir -p lists/partial
cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list | sed -n 's/^deb /deb-src /p' >source.list
set -- -o Dir::Etc::SourceList=/srv/source.list -o Dir::Etc::SourceParts=- \\
    -o Dir::State::Lists=/srv/lists -o Acquire::Check-Valid-Until=false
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
def test_the_scripts_of_coreutils_end_as_on_one_node(trio, user, scripts):
    install_packages(trio, "xz-utils")
    trio.run(1, "sh", "-ec", GET_COREUTILS)
    before = list_records(trio)
    check_outcomes(trio, user, [f"/srv/coreutils/tests/{name}.sh" for name in scripts])
    with contextlib.suppress(TimeoutError):
        wait_until(lambda: list_records(trio) <= before, "the records end with the processes")
    assert not list_records(trio) - before

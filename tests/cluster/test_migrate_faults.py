# SPDX-License-Identifier: GPL-2.0-or-later
"""A move during which something dies: one process is left, or its parent sees its death."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import logging
import random
from collections.abc import Sequence

import pytest

from simulation.outcomes import DEATHS, ENDS, HOME, MOVES, POINTS, SOURCE, STAYS, TARGET, WAYS
from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import FIND_DAEMON, Cluster, run_in_ramdisk, set_fault
from support.deaths import crash_at, die_at
from support.marks import in_soak, slowly

logger = logging.getLogger(__name__)

PROGRAM = TOP / "tests/programs/moves.py"
NODES = (1, 2, 3)

KINDS = ["daemon", "criu", "connections"]

LEFT = """\
cd /run/ssi; for left in connections/* departures/* arrivals/* pagers/* kept/* ghosts/* bodies/*; do
    [ -e $left ] && echo $left && [ -f $left ] && cat $left && echo
done
for process in /proc/[0-9]*; do
    case $(cat $process/comm 2>/dev/null) in criu | homecoming | nsenter | pager | ssi-pages)
        echo $process $(tr '\\0' ' ' <$process/cmdline) $(grep '^State' $process/status) ;;
    esac
    grep -q '^State:.Z' $process/status 2>/dev/null && echo $process is a zombie
    grep -q '^TracerPid:.[1-9]' $process/status 2>/dev/null && echo $process is traced
done
"""


@dataclasses.dataclass(frozen=True)
class Case:
    """A fault at a point of a move."""

    way: str
    point: str
    kind: str
    outcome: str

    @property
    def order(self) -> str:
        """PROGRAM's input for this case."""
        source, target = WAYS[self.way]
        where = source if self.point.startswith("departure") else target
        fault = f"{self.point} {self.kind}".strip()
        return json.dumps({"from": source, "to": target, "where": where, "fault": fault})

    @property
    def outcome_said(self) -> str:
        """PROGRAM's expected output for this case."""
        source, target = WAYS[self.way]
        return {STAYS: f"node{source}", MOVES: f"node{target}", ENDS: "ended -9"}[self.outcome]


def list_cases(kind: str) -> list[Case]:
    """Return all cases of a kind, in the order of a move."""
    return [
        Case(way, point, kind, outcomes[kind][way])
        for way in WAYS
        for point, outcomes in POINTS.items()
        if way in outcomes.get(kind, {})
    ]


@pytest.fixture(scope="module")
def trio(shared: Cluster) -> Cluster:
    """Three nodes with the program."""
    shared.run(1, "sh", "-c", "cat >/root/moves.py", given=PROGRAM.read_bytes())
    return shared


def start_moves(cluster: Cluster, *words: str, orders: Sequence[str] = ()) -> None:
    """Start PROGRAM with these arguments and orders."""
    given = "".join(f"{order}\n" for order in orders).encode()
    cluster.run(1, "sh", "-c", "cat >/root/orders; rm -f /root/said", given=given)
    # PROGRAM gets its own session: daemons die, and commands of the host with them.
    script = 'cd /; setsid python3 /root/moves.py "$@" </root/orders >/root/said 2>&1 &'
    cluster.run(1, "sh", "-c", script, "sh", *words)


def read_moves(cluster: Cluster) -> list[str]:
    """Return PROGRAM's output; nothing while the node has no daemon."""
    return cluster.try_run(1, "cat", "/root/said").out.splitlines()


def has_ended(said: Sequence[str]) -> bool:
    """Return whether PROGRAM's output is complete."""
    return any(line.startswith(("killed -9", "Traceback")) for line in said)


def list_left(cluster: Cluster) -> list[str]:
    """Return the leftovers of moves on all nodes."""
    said = [cluster.try_run(node, "sh", "-c", LEFT, ramdisk=True) for node in NODES]
    return [line for one in said for line in (one.out + one.err).splitlines()]


def check_settled(cluster: Cluster) -> None:
    """Check that no move has left anything behind."""
    wait_until(lambda: not list_left(cluster), f"{list_left(cluster)} are gone")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", slowly("", "criu", "cut"), ids=KINDS)
def test_something_dies_and_memory_follows(trio: Cluster, kind: str) -> None:
    check_moves(trio, kind, "heavy")


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", ["", "criu", "cut"], ids=KINDS)
def test_something_dies_and_it_talks_by_tcp(trio: Cluster, kind: str) -> None:
    """No data from the process is lost, and its peer sees its end."""
    check_moves(trio, kind, "connected")


@pytest.mark.parametrize("kind", ["", *slowly("criu", "cut")], ids=KINDS)
def test_something_dies_around_the_decision(trio: Cluster, kind: str) -> None:
    points = {"departure-dumped", "departure-committed", "arrival-ready"}
    cases = [case for case in list_cases(kind) if case.way == "on" and case.point in points]
    check_cases(trio, cases, "connected")


def check_moves(trio: Cluster, kind: str, *words: str) -> None:
    """Make all moves in which something of that kind dies."""
    check_cases(trio, list_cases(kind), *words)


def check_cases(trio: Cluster, cases: list[Case], *words: str) -> None:
    start_moves(trio, *words, orders=[case.order for case in cases])
    wait_until(lambda: has_ended(read_moves(trio)), "all is done", timeout=800)
    said = read_moves(trio)
    # pytest would show only the first lines.
    assert len(said) == len(cases) + 1, "\n".join(said[-20:])
    wrong = {
        case: line
        for case, line in zip(cases, said, strict=False)
        if line.partition(" (")[0] != case.outcome_said
    }
    assert not wrong
    check_settled(trio)


SEED = 20261122
EVERY_S = 40.0

COUNT_FDS = FIND_DAEMON + "ls /proc/$daemon/fd | wc -l"


def test_the_first_processes_arrive_on_a_node_at_once(trio: Cluster) -> None:
    trio.crash(3)
    trio.boot(3)
    script = """
        for i in 1 2 3 4; do sleep 600 </dev/null >/dev/null 2>&1 & pids="$pids $!"; done
        for pid in $pids; do migrate 3 $pid && where_pid $pid & done | cat
        kill $pids
    """
    assert trio.run(1, "sh", "-c", script).split() == ["3"] * 4
    words = ("exec", "-c", str(trio.number), "--ramdisk", "3", "--")
    assert trio.ssi(*words, "cat", "/proc/mounts").count("/run/ssi/arrivals") == 1


@pytest.mark.parametrize("moves", [25, in_soak(250)])
def test_many_moves_of_several_at_once(trio: Cluster, moves: int) -> None:
    words = ("exec", "-c", str(trio.number), "--ramdisk", "1", "--", "sh", "-c", COUNT_FDS)
    before = int(trio.ssi(*words))
    start_moves(trio, str(moves), str(SEED))
    chance = random.Random(SEED)
    lost = 0
    while not has_ended(read_moves(trio)):
        # Node 1 has the parent, which sees the deaths.
        node = chance.choice((2, 3))
        trio.crash(node)
        trio.boot(node)
        lost += 1
        with contextlib.suppress(TimeoutError):
            wait_until(lambda: has_ended(read_moves(trio)), "some time", timeout=EVERY_S)
    for node in NODES:  # a fault that no move has reached would hit a later test
        trio.node(node).wait_until("true")
        assert run_in_ramdisk(trio, node, "rm -f /run/ssi/public/fault").status == 0
    *wrong, last = read_moves(trio)
    assert not wrong
    logger.info("%s of %d have moved, ended; node lost %d times", last, moves, lost)
    assert set(trio.status()) == set(NODES)
    check_settled(trio)
    assert int(trio.ssi(*words)) <= before + 8


# Counts in a file of its own, with where it runs; says on a pipe that it has begun.
COUNTS = """\
import os, sys, time
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_APPEND)
print(os.getpid(), flush=True)
number = 0
while True:
    number += 1
    os.write(file, b"%d %s\\n" % (number, os.uname().nodename.encode()))
    time.sleep(0.05)
"""


class Counter:
    """COUNTS, started on node 1 by a shell that tells how it ends."""

    def __init__(self, cluster: Cluster, node: int) -> None:
        self._cluster = cluster
        self.node = node
        """From where we look."""
        self.file = cluster.run(node, "mktemp", "/root/counter.XXXXXX").strip()
        script = '(python3 -c "$0" "$1"; echo $? >"$1.status") </dev/null 2>"$1.errors" | cat'
        words = ["sh", "-c", f'setsid sh -c \'{script}\' "$0" "$1" >"$1.pid" &', COUNTS, self.file]
        cluster.run(1, *words)
        wait_until(lambda: self._read(".pid"), "it has begun")
        self.pid = self._read(".pid").strip()

    def _read(self, suffix: str = "") -> str:
        return self._cluster.try_run(self.node, "cat", self.file + suffix).out

    def read(self) -> list[list[str]]:
        """Return the counter's lines: numbers, and the nodes that wrote them."""
        text = self._read()
        return [line.split() for line in text[: text.rfind("\n") + 1].splitlines()]

    def check(self) -> int:
        """Check that the counter goes on, with no number missing or repeated; return its node."""
        before = len(self.read())
        wait_until(lambda: len(self.read()) > before + 1, f"{self.pid} counts")
        lines = self.read()
        assert [int(number) for number, _ in lines] == list(range(1, len(lines) + 1))
        return int(lines[-1][1].removeprefix("node"))

    def check_ended(self, status: int) -> None:
        """Check that the counter's parent sees the given end."""
        wait_until(lambda: self._read(".status") == f"{status}\n", f"{self.pid} has ended")


RESUME_LATE = """\
cd /run/ssi/public; rm -f fault.reached
(until [ -e fault.reached ]; do sleep 0.05; done
sleep 15; echo >fault.reached) </dev/null >/dev/null 2>&1 &
"""


@pytest.mark.slow
def test_the_target_waits_for_a_source_that_connects_late(trio: Cluster) -> None:
    counter = Counter(trio, 3)
    assert run_in_ramdisk(trio, 1, RESUME_LATE).status == 0
    set_fault(trio, 1, "departure-connecting wait")
    trio.run(3, "migrate", "2", counter.pid)
    assert run_in_ramdisk(trio, 1, "test -s /run/ssi/public/fault.reached").status == 0
    assert counter.check() == 2
    trio.run(3, "kill", "-9", counter.pid)
    check_settled(trio)


OFTEN = {("away", "departure-ready", SOURCE)}
SELDOM = {("on", "departure-committed", HOME), ("home", "arrival-restoring", TARGET)}
"""The simulation has all deaths."""


def list_deaths() -> list[object]:
    """Return one death for each way and for each victim, marked."""
    return [
        pytest.param(*death, marks=[] if death[:3] in OFTEN else pytest.mark.slow)
        for death in DEATHS
        if death[:3] in OFTEN | SELDOM
    ]


@pytest.mark.parametrize(("way", "point", "who", "outcome"), list_deaths())
def test_a_node_dies(trio: Cluster, way: str, point: str, who: str, outcome: str) -> None:
    source, target = WAYS[way]
    victim = {SOURCE: source, TARGET: target, HOME: 1}[who]
    counter = Counter(trio, next(node for node in (3, 2) if node != victim))
    trio.run(1, "migrate", str(source), counter.pid)
    if who == HOME:
        crash_at(trio, 1, point, counter.pid, source, target)
    else:
        die_at(trio, victim, point)
        trio.try_run(counter.node, "migrate", str(target), counter.pid)
    wait_until(lambda: not trio.sees_all(*NODES), f"node{victim} is lost")
    if outcome == ENDS and victim == 1:
        gone = trio.try_run(counter.node, "kill", "-0", counter.pid)
        assert gone.status == 1
    elif outcome == ENDS:
        counter.check_ended(137)
    else:
        wait_until(lambda: counter.check() == (source if outcome == STAYS else target), outcome)
        assert trio.run(counter.node, "where_pid", counter.pid) == f"{counter.check()}\n"
        trio.run(counter.node, "kill", "-9", counter.pid)
    trio.reset(*NODES)
    check_settled(trio)


@pytest.mark.slow
def test_the_node_it_came_from_is_lost(trio: Cluster) -> None:
    counter = Counter(trio, 3)
    trio.run(1, "migrate", "2", counter.pid)
    trio.crash(1)
    wait_until(lambda: not trio.sees_all(*NODES), "node1 is lost")
    check_orphan(trio, counter, 2)
    parent = trio.run(3, "ps", "-o", "ppid=", "-p", counter.pid)
    assert parent.split() == ["1"]
    trio.run(3, "migrate", "3", counter.pid)
    check_orphan(trio, counter, 3)
    trio.run(2, "kill", "-STOP", counter.pid)
    trio.run(2, "kill", "-CONT", counter.pid)
    trio.reset(*NODES)
    for node in (3, 2, 1, 2):
        trio.run(1, "migrate", str(node), counter.pid)
        check_orphan(trio, counter, node)
    trio.run(1, "kill", counter.pid)
    wait_until(lambda: trio.try_run(1, "kill", "-0", counter.pid).status, "it has ended")
    check_settled(trio)


def check_orphan(cluster: Cluster, counter: Counter, node: int) -> None:
    """Check that the orphan runs on the given node, and that all nodes know it."""
    wait_until(lambda: counter.check() == node, f"it runs on node{node}")
    others = (3, 2) if 1 not in cluster.status() else NODES
    for other in others:
        assert cluster.run(other, "where_pid", counter.pid) == f"{node}\n"
        cluster.run(other, "kill", "-0", counter.pid)
        assert cluster.run(other, "ps", "-o", "comm=", "-p", counter.pid) == "python3\n"

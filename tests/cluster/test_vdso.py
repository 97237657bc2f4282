# SPDX-License-Identifier: GPL-2.0-or-later
"""A process reads the clocks without a system call, and they never run back."""

from __future__ import annotations

import contextlib
import subprocess
import time
from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clocks import BY_CALLS, SOURCES, predict_readings
from support.clusters import Cluster, Ssi, is_root, started
from support.marks import only_with
from support.person import Person
from support.programs import install
from support.worker import Worker, working

pytestmark = only_with("uml")

OWN_CLUSTER = ("--cpus", "2")
CURRENT = str(SOURCES / "current_clocksource")
LEASE_NS = 10_000_000
"""At most."""

TELL_TIME = """
import sys, time
for _ in sys.stdin:
    print(time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW), flush=True)
"""


@pytest.fixture(scope="module")
def clocks(shared, tmp_path_factory) -> str:
    return install(shared, "clocks", tmp_path_factory.mktemp("clocks"))


@contextlib.contextmanager
def reading(cluster: Cluster, node: int, *argv: str, says: str = "") -> Iterator[Worker]:
    """Have the program `clocks` read before, during and after the block."""
    with working(cluster, node, *argv) as worker:
        worker.go_on()
        yield worker
        worker.go_on()
        cluster.run(node, "kill", worker.pid)
        assert worker.end()[-1] == (says or predict_readings())


@pytest.mark.short
def test_threads_move_while_they_read(trio, clocks):
    with reading(trio, 1, clocks, "threads") as worker:
        for node in "231":
            trio.run(1, "migrate", node, worker.pid)
            worker.go_on()


@pytest.mark.short
def test_a_thread_of_any_checkpoint_goes_on_in_the_vdso(trio, tmp_path):
    assert trio.try_run(1, install(trio, "resumed", tmp_path)).status == 0


def test_a_debugger_steps_through_a_reading(trio, tmp_path):
    assert trio.try_run(1, install(trio, "stepped", tmp_path)).status == 0


@pytest.mark.parametrize("through", ["env", "unshare --time --monotonic -1 --boottime 1000000"])
def test_two_cpus_agree_while_the_date_steps(trio, clocks, through):
    leader = trio.status()[1]["init_node"]
    with reading(trio, leader, *through.split(), clocks, "processes") as worker:
        worker.go_on(20)


def test_a_nodes_clock_keeps_the_hosts_pace(trio, clocks):
    earliest, latest = [], []
    with (
        reading(trio, 1, clocks, "threads") as worker,
        trio.start(1, "python3", "-c", TELL_TIME) as teller,
    ):
        for _ in range(30):
            before = time.monotonic_ns()
            teller.stdin.write(b"\n")
            teller.stdin.flush()
            theirs = int(teller.stdout.readline())
            earliest.append(before - theirs)
            latest.append(time.monotonic_ns() - theirs)
            worker.go_on(1)
    assert max(earliest) < min(latest) + LEASE_NS, "one moment of the boot fits all readings"


def pause_readers(cluster: Cluster, clocks: str) -> None:
    with reading(cluster, 1, clocks, "threads") as worker:
        for _ in range(3):
            cluster.ssi("pause", "-c", str(cluster.number))
            cluster.ssi("resume", "-c", str(cluster.number))
            worker.go_on()


def test_a_pause_comes_during_a_reading(trio, clocks):
    pause_readers(trio, clocks)


def test_a_guarded_nodes_process_reads_on_in_a_pause(ssi, tmp_path):
    with started(ssi, 1, "--guarded") as cluster:
        pause_readers(cluster, install(cluster, "clocks", tmp_path))


def test_the_clocksource_timer_forces_the_system_call(trio, clocks):
    with reading(trio, 2, clocks, "threads", says=BY_CALLS):
        trio.run(2, "sh", "-c", f"echo timer >{CURRENT}")
    with reading(trio, 2, clocks, "threads") as worker:
        trio.run(2, "migrate", "1", worker.pid)
    with reading(trio, 2, clocks, "threads"):
        trio.run(2, "sh", "-c", f"echo >{CURRENT}")


class Misled(Person):
    """Sees the file `sources` of the home as the host's list of clocksources."""

    @property
    def prefix(self) -> list[str]:
        script = f'mount --bind "$0" {SOURCES}/available_clocksource && exec "$@"'
        mounting = ["unshare", "--mount", "sh", "-c", script, str(self.home / "sources")]
        return [*mounting, *super().prefix]


def test_a_node_gives_up_the_tsc_when_its_host_does(person, images, tmp_path):
    if not is_root() or subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("needs root, with mount namespaces")
    if predict_readings() == BY_CALLS:
        pytest.skip("needs a host that trusts its TSC")
    (person.home / "sources").write_text("kvm-clock tsc hpet \n")
    with started(Ssi(Misled(person.home, person.top, person.uid), images), 1) as cluster:
        clocks = install(cluster, "clocks", tmp_path)
        with reading(cluster, 1, clocks, "threads", says=BY_CALLS):
            assert cluster.run(1, "cat", CURRENT) == "cycles\n"
            (person.home / "sources").write_text("hyperv_clocksource_tsc_page hpet \n")
            wait_until(lambda: cluster.run(1, "cat", CURRENT) == "timer\n", "the node follows")
        cluster.boot(2)
        assert cluster.run(2, "cat", CURRENT) == "timer\n"

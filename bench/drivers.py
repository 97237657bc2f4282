# SPDX-License-Identifier: GPL-2.0-or-later
"""Compare a node of each driver with the host: system calls, threads, servers and the boot.

Each node has two CPUs for the threads, and one for the other rows, as the host has. Without KVM,
the rows of QEMU measure only its emulator.
"""

from __future__ import annotations

import argparse
import contextlib
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench import calls
from bench.programs import MEMORY, copy_programs, keep_root
from bench.rows import count_rounds, report
from bench.servers import COPIED, PACKAGES, ROOT, SERVE, SET_UP, time_host, time_node
from bench.setting import running
from ssi.cli.build import building
from ssi.host.build.artifacts import build
from ssi.host.build.options import BuildOptions
from ssi.host.drivers import DRIVERS
from ssi.host.nodes.driver import Driver
from ssi.host.paths import TOP
from ssi.host.qemu.probes import try_kvm
from support.clusters import Cluster

CASES: dict[int, dict[str, Sequence[str]]] = {
    1: {
        "a system call": (calls.PROGRAM, "getppid"),
        "`redis-benchmark`, a GET": (SERVE, "redis"),
        "`pgbench -S`, a transaction": (SERVE, "selects"),
    },
    2: {"two threads that compute": (calls.PROGRAM, "threads")},
}
"""The commands by the number of CPUs that they get."""


def name_driver(driver: Driver) -> str:
    """Return the label of a driver's rows."""
    if driver.name == "uml":
        return "UML"
    return "QEMU without KVM" if try_kvm() else "QEMU with KVM"


@contextlib.contextmanager
def running_node(driver: Driver, cpus: int) -> Iterator[Cluster]:
    """Run one node that has the servers' packages and the bench's programs."""
    with running(1, *MEMORY, "-r", str(ROOT), f"--cpus={cpus}", "--wait", driver=driver) as cluster:
        calls.install_calls(cluster)
        cluster.write_program(SERVE, (TOP / "bench/serve").read_text())
        yield cluster


def compare_with_host(driver: Driver, copy: Path, rounds: int) -> None:
    """Report each row of CASES. `copy` is for the nodes' programs, which the host runs."""
    for cpus, cases in CASES.items():
        with running_node(driver, cpus) as cluster:
            if not any(copy.iterdir()):
                copy_programs(cluster, copy, *COPIED)
            for what, command in cases.items():
                node, host = [], []
                for _ in count_rounds(rounds):
                    node.append(time_node(cluster, command))
                    host.append(time_host(copy, command, cpus))
                report(f"{name_driver(driver)}: {what}", "µs", node, "the host", host)


def time_start(driver: Driver) -> float:
    """Return the seconds that a start of three nodes takes, with the copy of the root image."""
    began = time.monotonic()
    with running(3, driver=driver):
        return time.monotonic() - began


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    with building() as shown:
        for driver in DRIVERS:
            build("kernel", BuildOptions(), shown, driver=driver)
    keep_root(ROOT, PACKAGES, SET_UP)
    with tempfile.TemporaryDirectory(dir=ROOT.parent) as directory:
        for driver in DRIVERS:
            compare_with_host(driver, Path(directory), rounds)
    starts = [[time_start(driver) for driver in DRIVERS] for _ in count_rounds(rounds)]
    first, *others = zip(*starts, strict=True)
    for driver, seconds in zip(DRIVERS[1:], others, strict=True):
        what = f"{name_driver(driver)}: `ssi start 3`"
        report(what, "s", seconds, name_driver(DRIVERS[0]), first)


if __name__ == "__main__":
    main()

# SPDX-License-Identifier: GPL-2.0-or-later
"""Compare SQLite, Redis and PostgreSQL in a node with the same programs on the host.

The host runs them on one CPU, from a copy of the nodes' /usr.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench import calls
from bench.programs import MEMORY, copy_programs, keep_root
from bench.rows import count_rounds, report
from bench.setting import running
from bench.size import wait_for_services
from ssi.host.paths import TOP
from support.clusters import Cluster

ROOT = TOP / "build/servers.img"
PACKAGES = ("sqlite3", "redis-server", "postgresql")
SET_UP = "systemctl disable --now redis-server postgresql"
SERVE = "/usr/local/bin/serve"
COPIED = ("etc/passwd", "usr/share/postgresql", "usr/share/zoneinfo")
AS_NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")

BESIDE_HOST = {
    "`clock_gettime`": (calls.PROGRAM, "clock"),
    "SQLite, a read": (SERVE, "reads"),
    "SQLite, a write without sync": (SERVE, "writes"),
    "`redis-benchmark`, a GET": (SERVE, "redis"),
    "`pgbench -S`, a transaction": (SERVE, "selects"),
    "`pgbench -N`, a transaction": (SERVE, "updates"),
}


@contextlib.contextmanager
def running_servers(count: int) -> Iterator[Cluster]:
    """Run `count` nodes that have the servers' packages and the bench's programs."""
    keep_root(ROOT, PACKAGES, SET_UP)
    with running(count, *MEMORY, "-r", str(ROOT)) as cluster:
        calls.install_calls(cluster)
        cluster.write_program(SERVE, (TOP / "bench/serve").read_text())
        wait_for_services(cluster, count)
        yield cluster


def time_node(cluster: Cluster, command: Sequence[str], directory: str = "/var/tmp") -> float:
    """Return the seconds that `command` prints on node 1."""
    return float(cluster.run(1, "env", "-C", directory, *AS_NOBODY, *command))


def time_host(copy: Path, command: Sequence[str], cpus: int = 1) -> float:
    """Return the seconds that `command` prints on so many CPUs of the host."""
    bound = "taskset", "--cpu-list", ",".join(map(str, sorted(os.sched_getaffinity(0))[:cpus]))
    apart = "unshare", "--map-root-user", "--mount", "--ipc", "--net"
    enter = TOP / "bench/enter-copy", copy
    return float(subprocess.check_output([*bound, *apart, *enter, *command]))


def compare_with_host(cluster: Cluster, rounds: int) -> None:
    """Report each row of BESIDE_HOST. The host's files are on a disk, as the root is."""
    with tempfile.TemporaryDirectory(dir=ROOT.parent) as directory:
        copy_programs(cluster, Path(directory), *COPIED)
        for what, command in BESIDE_HOST.items():
            node, host = [], []
            for _ in count_rounds(rounds):
                node.append(time_node(cluster, command))
                host.append(time_host(Path(directory), command))
            report(what, "µs", node, "the host", host)


def compare_with_memory(cluster: Cluster, count: int, rounds: int) -> None:
    """Report SQLite's reads on the root of `count` nodes."""
    cluster.run(1, "mount", "-t", "tmpfs", "bench", "/mnt")
    root, memory = [], []
    for _ in count_rounds(rounds):
        root.append(time_node(cluster, (SERVE, "reads")))
        memory.append(time_node(cluster, (SERVE, "reads"), "/mnt"))
    report(f"{count} nodes: SQLite, a read from GFS2", "µs", root, "the node's tmpfs", memory)


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[2, 8])
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    for count in args.nodes:
        with running_servers(count) as cluster:
            compare_with_memory(cluster, count, args.rounds)
            if count == args.nodes[0]:
                compare_with_host(cluster, args.rounds)


if __name__ == "__main__":
    main()

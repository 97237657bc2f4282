# SPDX-License-Identifier: GPL-2.0-or-later
"""Measure the pause of ten processes in `migrate --tree`, compared with CRIU alone."""

from __future__ import annotations

import argparse
from pathlib import Path

from bench import move
from bench.rows import count_rounds, report
from bench.setting import install, running
from ssi.node.process.files.processset import Scope
from ssi.testing import wait_until
from support.clusters import Cluster

SIZE = 10
TOLD = "/tmp/told"
FAMILY = f'for _ in $(seq {SIZE - 1}); do sleep 1000 & done; exec "$@"'
"""The first process measures its own longest pause."""


def start_family(cluster: Cluster) -> str:
    """Start a family on node 1; return its first PID."""
    return cluster.python(1, move.START, "bash", "-c", FAMILY, "-", move.PROGRAM, "0", TOLD).strip()


def time_move(cluster: Cluster, pid: str, node: int) -> float:
    """Move the family; return for how many seconds it was frozen."""
    cluster.run(1, "sh", "-ec", f": >{TOLD}; migrate --tree {node} {pid}; kill -USR1 {pid}")
    return float(wait_until(lambda: cluster.run(1, "cat", TOLD), "the family tells its pause"))


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    away, home, bare = [], [], []
    with running(2, "-m", "256") as cluster:
        install(cluster, Path(move.__file__).with_suffix(".c"), move.PROGRAM)
        for _ in count_rounds(1 + rounds):
            pid = start_family(cluster)
            away.append(time_move(cluster, pid, 2))
            home.append(time_move(cluster, pid, 1))
            cluster.run(1, "kill", "-9", "--", f"-{pid}")
            pid = start_family(cluster)
            bare.append(move.measure_bare(cluster, int(pid), Scope.TREE))
            cluster.run(1, "kill", "-9", "--", f"-{pid}")
    # The first round has filled the caches.
    for where, took in ("to another node", away), ("back home", home):
        report(
            f"pause of {SIZE} processes migrating {where}", "ms", took[1:], "CRIU alone", bare[1:]
        )


if __name__ == "__main__":
    main()

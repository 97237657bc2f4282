#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""A node dies with a program of keepalive: the time until the program runs on another node.

The time runs from the host's confirmation of the death to the program's first line. In half of the
rounds the init node dies, and another node has to take over its work as well. The clocks of virtual
nodes are the host's.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, os.fspath(Path(__file__).resolve().parents[1]))

from bench.setting import place_of, print_row, running, say
from bench.takeover import next_time, start_watch

from ssi.host.cluster.client import ask
from support.clusters import Cluster, wait_until

NODES = (1, 2, 3)
STARTS = "/var/tmp/starts"
SERVICE = f"""\
#!/bin/sh
echo "$SSI_NODE $(date +%s.%N)" >>{STARTS}
exec sleep 1000000
"""


def read_starts(cluster: Cluster, node: int) -> list[tuple[int, float]]:
    """Return where and when the program was started."""
    lines = cluster.run(node, "cat", STARTS).splitlines()
    return [(int(where), float(moment)) for where, moment in map(str.split, lines)]


def init_node(cluster: Cluster) -> int:
    """Return where init runs."""
    return int(next(iter(cluster.nodes().values()))["init_node"])


def move(cluster: Cluster, node: int) -> None:
    """Have the program run on `node`."""
    cluster.run(node, "spawndaemon", "-k", "-d", "/usr/local/sbin/bench-service")
    cluster.run(node, "spawndaemon", "-F", str(node), "-r", "/etc/bench-service")
    wait_until(lambda: read_starts(cluster, node)[-1][0] == node, "the program runs there")


def measure(cluster: Cluster, victim: int) -> tuple[float, float]:
    """Kill the program's node, and boot it again.

    Returns the seconds without the program, and how many of them came after the first survivor's
    view without the node.
    """
    move(cluster, victim)
    survivors = sorted(set(NODES) - {victim})
    watches = [start_watch(cluster, node) for node in survivors]
    known = len(read_starts(cluster, survivors[0]))
    ask(place_of(cluster), {"do": "rm", "nodes": [victim]})
    dead = time.time()
    seen = min(map(next_time, watches))
    wait_until(lambda: len(read_starts(cluster, survivors[0])) > known, "the program runs again")
    _, started = read_starts(cluster, survivors[0])[-1]
    for watch in watches:
        watch.kill()
    cluster.add(victim)
    wait_until(lambda: cluster.sees_all(*NODES), "all see each other")
    return started - dead, started - seen


def main() -> int:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5, help="deaths of each kind")
    args = parser.parse_args()
    gaps: dict[str, list[tuple[float, float]]] = {"another node": [], "the init node": []}
    with running(len(NODES)) as cluster:
        path = "/usr/local/sbin/bench-service"
        cluster.run(1, "sh", "-c", 'cat >"$0" && chmod 755 "$0"', path, given=SERVICE.encode())
        cluster.run(1, "tee", "/etc/bench-service", given=f"path = {path}\n".encode())
        cluster.run(1, "spawndaemon", "-r", "/etc/bench-service")
        wait_until(lambda: cluster.try_run(1, "test", "-s", STARTS).status == 0, "it runs")
        for number in range(args.rounds):
            say(f"round {number + 1} of {args.rounds}")
            for kind, found in gaps.items():
                first = init_node(cluster)
                victim = first if kind == "the init node" else max(set(NODES) - {first})
                found.append(measure(cluster, victim))
    print(f"{args.rounds} deaths of each kind; seconds until the program runs elsewhere")
    print_row("", ("median", "max"))
    for kind, found in gaps.items():
        for since, figures in zip(("death", "first view"), zip(*found, strict=True), strict=True):
            row = f"{statistics.median(figures):.2f}", f"{max(figures):.2f}"
            print_row(f"{since} of {kind}" if since == "death" else f"{since} without it", row)
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: GPL-2.0-or-later
"""Jobs on two real nodes: how long all of them take, with the load leveller and in other ways.

The lower bound is all work divided by the nodes, or the longest job. Each way has the
same jobs, and the ways take turns. The last figure is the cost of levelling on two idle nodes.
"""

from __future__ import annotations

import argparse
import json
import random

from bench.rows import report, say
from bench.setting import running
from support.clusters import FIND_DAEMON, Cluster, run_in_ramdisk

NODES = 2
WAYS = ("leveller", "round robin", "none")

# A job counts rounds, because a move resets the CPU time of a process.
JOB = """
import sys
for _ in range(int(sys.argv[1])):
    sum(range(10000))
"""

RATE = """
import time
begin, rounds = time.monotonic(), 0
while time.monotonic() < begin + 3:
    sum(range(10000))
    rounds += 1
print(rounds / 3)
"""

RUN = """
import json, subprocess, sys, time
way, work = sys.argv[1], json.loads(sys.argv[2])
begin = time.monotonic()
jobs = []
for number, one in enumerate(work):
    words = [sys.executable, "-S", "-c", sys.argv[3], str(one)]
    if way == "round robin" and number % 2:
        words = ["onnode", "2", *words]
    jobs.append(subprocess.Popen(words))
assert not any(job.wait() for job in jobs)
print(time.monotonic() - begin)
"""

# The daemon's CPU time, in ticks.
SPENT = f"{FIND_DAEMON} set -- $(cat /proc/$daemon/stat); echo $((${{14}} + ${{15}}))"


def measure(cluster: Cluster, way: str, work: list[float], rate: float) -> float:
    """Run jobs of so many seconds from node 1, which does `rate` rounds in one; return the time."""
    shell = "bash-ll" if way == "leveller" else "bash"
    words = ["python3", "-c", RUN, way, json.dumps([int(one * rate) for one in work]), JOB]
    return float(cluster.run(1, shell, "-c", '"$@"', "run", *words))


def show(cluster: Cluster, name: str, works: list[list[float]]) -> None:
    """Report one kind of jobs."""
    took: dict[str, list[float]] = {way: [] for way in WAYS}
    for number, work in enumerate(works):
        rate = float(cluster.python(1, RATE))
        for way in WAYS:
            say(f"{name}, round {number + 1} of {len(works)}, {way}")
            took[way].append(measure(cluster, way, work, rate))
    least = [max(sum(work) / NODES, *work) for work in works]
    for way in WAYS:
        report(f"{name} on two nodes, {way}", "s", took[way], "the lower bound", least)


def read_spent(cluster: Cluster) -> int:
    """Return the CPU time of both daemons, in ticks."""
    return sum(int(run_in_ramdisk(cluster, node, SPENT).out) for node in (1, 2))


def show_idle(cluster: Cluster, seconds: int) -> None:
    """Print the daemons' CPU use on an idle cluster."""
    before = read_spent(cluster)
    cluster.run(1, "sleep", str(seconds))
    spent = read_spent(cluster) - before
    print(f"an idle ssid uses {spent / seconds / NODES:.2f} % of a core")


def main() -> None:
    """Run the rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, nargs="+", default=[3, 5], help="so many alike")
    parser.add_argument("--seconds", type=float, default=15, help="of work of a job")
    parser.add_argument("--mixed", action="store_true", help="also jobs that differ")
    args = parser.parse_args()
    random.seed(1)
    with running(NODES) as cluster:
        cluster.run(1, "sleep", "10")
        for count in args.jobs:
            show(cluster, f"{count} equal jobs", [[args.seconds] * count] * args.rounds)
        mixed = [
            [round(args.seconds * random.uniform(0.2, 2), 1) for _ in range(5)]
            for _ in range(args.rounds)
        ]
        if args.mixed:
            show(cluster, "5 mixed jobs", mixed)
        show_idle(cluster, 20)


if __name__ == "__main__":
    main()

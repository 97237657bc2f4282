#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""The cost of keeping a node's users out of its kernel's memory (`ssi start --guarded`).

Two clusters of one node do the same in turns: one as always, one guarded.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
from pathlib import Path

sys.path.insert(0, os.fspath(Path(__file__).resolve().parents[1]))

from bench.setting import count_rounds, median_ratio, print_row, running

from support.clusters import Cluster

# Each workload runs several times, and the best time counts: the host has other load.
WORK = """
import mmap, os, subprocess, time
def call():
    for _ in range(5000): os.getppid()
def touch():
    with mmap.mmap(-1, 2000 * 4096) as memory:
        for page in range(2000): memory[page * 4096] = 1
def run():
    for _ in range(10): subprocess.run(["/bin/true"])
def count():
    sum(number * number for number in range(200000))
for work, times in (call, 5000), (touch, 2000), (run, 10), (count, 200000):
    best = 1e9
    for _ in range(5):
        start = time.perf_counter()
        work()
        best = min(best, time.perf_counter() - start)
    print(best / times * 1e6)
"""
NAMES = (
    "system call",
    "first touch of a page",
    "program, start to end",
    "turn of a loop in Python",
)


def measure(cluster: Cluster) -> list[float]:
    """Return the microseconds of each work."""
    return [float(line) for line in cluster.python(1, WORK).split()]


def main() -> int:
    """Run the rounds on both clusters."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    plain, guarded = [], []
    with running(1) as one, running(1, "--guarded") as other:
        for _ in count_rounds(args.rounds):
            plain.append(measure(one))
            guarded.append(measure(other))
    print_row("microseconds", ["as always", "guarded", "ratio"])
    for index, name in enumerate(NAMES):
        before, after = [row[index] for row in plain], [row[index] for row in guarded]
        medians = [f"{statistics.median(each):.2f}" for each in (before, after)]
        print_row(name, [*medians, f"{median_ratio(after, before):.2f}"])
    return 0


if __name__ == "__main__":
    sys.exit(main())

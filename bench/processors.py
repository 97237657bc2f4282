#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""The gain from binding each node to one processor of the host.

The same cluster starts programs, with each node on a processor of its own and with nodes that the
host's scheduler places freely. The two variants take turns.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
from collections.abc import Iterable
from pathlib import Path

sys.path.insert(0, os.fspath(Path(__file__).resolve().parents[1]))

from bench.setting import count_rounds, median_ratio, place_of, print_row, running

from ssi.host.cluster.processors import Processors
from ssi.host.uml.process import group_members

WORK = """
import json, os, subprocess, sys, time

def begin():
    os.waitpid(os.posix_spawn("/usr/bin/true", ["true"], {}), 0)

def fork():
    if not (child := os.fork()):
        os._exit(0)
    os.waitpid(child, 0)

def call():
    for _ in range(1000):
        os.stat("/usr/bin/true")

def run_there():
    subprocess.run(["onnode", "2", "true"], check=True, stdin=subprocess.DEVNULL)

found = {}
for name, work in (
    ("a program", begin), ("a fork of Python", fork), ("1000 system calls", call),
    ("onnode 2 true", run_there),
):
    took = []
    for _ in range(int(sys.argv[1])):
        start = time.perf_counter()
        work()
        took.append(time.perf_counter() - start)
    found[name] = sorted(took)[len(took) // 2]
print(json.dumps(found))
"""


def let_go(groups: Iterable[int]) -> None:
    """Let all processes of these nodes run on every processor."""
    for pid in (pid for group in groups for pid in group_members(group)):
        for thread in os.listdir(f"/proc/{pid}/task"):
            os.sched_setaffinity(int(thread), os.sched_getaffinity(0))


def main() -> int:
    """Run the rounds on a cluster of two."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--times", type=int, default=50, help="of each in a round")
    args = parser.parse_args()
    kept: list[dict[str, float]] = []
    free: list[dict[str, float]] = []
    with running(2, "-m", "512") as cluster:
        groups = [int(line) for line in place_of(cluster).groups.read_text().split()]
        for _ in count_rounds(args.rounds):
            processors = Processors()
            for node, group in enumerate(groups, 1):
                processors.place(node, group)
            kept.append(json.loads(cluster.python(1, WORK, str(args.times))))
            let_go(groups)
            free.append(json.loads(cluster.python(1, WORK, str(args.times))))
    print_row("ms", ["one", "any", "any / one"])
    for name in kept[0]:
        one, any_ = [each[name] for each in kept], [each[name] for each in free]
        medians = [statistics.median(each) * 1e3 for each in (one, any_)]
        print_row(name, [f"{figure:.3g}" for figure in (*medians, median_ratio(any_, one))])
    return 0


if __name__ == "__main__":
    sys.exit(main())

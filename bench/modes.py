# SPDX-License-Identifier: GPL-2.0-or-later
"""Compare a default node with one in ptrace mode, and with one that may use any host CPU."""

from __future__ import annotations

import argparse
import os
from collections import defaultdict

from bench.operations import Probe, install_probes, measure
from bench.rows import count_rounds, report
from bench.setting import running
from ssi.host.processes import group_members
from support.clusters import Cluster

DEFAULT, FREE, GUARDED = "default node", "node on any host CPU", "node in ptrace mode"
CASES = {
    "system call": "getpid",
    "program, start to end": "run true",
    "fork of Python": "fork",
    "first touch of a page": "touch_page",
    "loop in Python": "compute",
}


def let_go(cluster: Cluster) -> None:
    """Let all processes of the node run on every CPU."""
    for pid in group_members(cluster.status()[1]["pid"]):
        for thread in os.listdir(f"/proc/{pid}/task"):
            os.sched_setaffinity(int(thread), os.sched_getaffinity(0))


def main() -> None:
    """Boot a node of each mode in each round."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    found: dict[tuple[str, str], list[float]] = defaultdict(list)
    for _ in count_rounds(parser.parse_args().rounds):
        for modes, options in ((DEFAULT, FREE), ()), ((GUARDED,), ("--guarded",)):
            with running(1, *options) as cluster:
                install_probes(cluster)
                cluster.run(1, "sleep", "2")  # the boot goes on until the login prompt
                for mode in modes:
                    if mode == FREE:
                        let_go(cluster)
                    for what, words in CASES.items():
                        found[mode, what].append(measure(cluster, Probe(words)))
    for mode in GUARDED, FREE:
        for what in CASES:
            ours, theirs = found[mode, what], found[DEFAULT, what]
            report(f"{mode}: {what}", "µs", ours, DEFAULT, theirs)


if __name__ == "__main__":
    main()

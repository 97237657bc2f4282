# SPDX-License-Identifier: GPL-2.0-or-later
"""Measure how much virtual time a replay covers in a second, and how long it takes to start."""

from __future__ import annotations

import argparse
import collections
import time
from collections.abc import Callable
from functools import partial

from bench.rows import count_rounds, report
from ssi.testing import Cluster

BUSY = "while :; do seq 1000 >file; sort -r file | gzip >sorted; done"
KINDS = {"3 standalone nodes": (True, 3600), "a single image of 3 nodes": (False, 300)}
"""Whether the nodes are separate, and for how many virtual seconds they are idle."""
BUSY_S = 2


def measure(work: Callable[[], object]) -> float:
    """Return the real seconds that `work` takes."""
    began = time.monotonic()
    work()
    return time.monotonic() - began


def run_round(seed: int, *, separate: bool, idle_s: int) -> dict[str, float]:
    """Return the real seconds of each step."""
    make = partial(Cluster, 3, separate=separate, options=["--no-file"])
    began = time.monotonic()
    with make():
        took = {"ordinary": time.monotonic() - began}
    began = time.monotonic()
    with make(replay=True, seed=seed) as cluster:
        took["start"] = time.monotonic() - began
        took["idle"] = measure(partial(cluster.sleep, idle_s))
        for node in cluster.nodes:
            node.spawn("sh", "-c", f"mkdir {node.name}; cd {node.name}; {BUSY}")
        took["busy"] = measure(partial(cluster.sleep, BUSY_S))
    return took


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    for name, (separate, idle_s) in KINDS.items():
        took = collections.defaultdict[str, list[float]](list)
        for seed in count_rounds(args.rounds):
            for step, seconds in run_round(seed, separate=separate, idle_s=idle_s).items():
                took[step].append(seconds)
        for step, virtual_s in ("idle", idle_s), ("busy", BUSY_S):
            virtual = [virtual_s] * args.rounds
            report(f"{name}, {step}: virtual time", "s", virtual, "real time", took[step])
        report(f"{name}: start", "s", took["start"], "in real time", took["ordinary"])


if __name__ == "__main__":
    main()

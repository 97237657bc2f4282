#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""The cost to the host of a monitor that watches three idle nodes; exit 1 above 2 % of a core.

The figures have all processes of the cluster and of the monitor, beside the cluster alone in the
same round. The browser has a figure of its own.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

sys.path.insert(0, os.fspath(Path(__file__).resolve().parents[1]))

from bench.idle import find_own
from bench.setting import count_rounds, median_ratio, print_row, running

from ssi.host.uml.process import group_members
from support.clusters import Cluster
from support.monitors import Display, browsing, serving_web
from support.talks import read_line

GOAL = 2.0
SETTLE_S = 4
ALONE = "nobody watches"

Watching = Iterator[tuple[list[int], list[int]]]
"""Yields the processes of the monitor and of the browser."""


def read_cpu_s(pids: Iterable[int]) -> float:
    """Return the processor time of these processes, finer than ticks tell it."""
    total = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):  # the process has ended
            total += time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid(3)
    return total


@contextlib.contextmanager
def by_nobody() -> Watching:
    yield [], []


@contextlib.contextmanager
def by_events(cluster: Cluster) -> Watching:
    argv = ["ssi", "events", "-c", str(cluster.number)]
    with cluster.ssi.person.start(argv, stdout=subprocess.PIPE) as process:
        read_line(process)
        try:
            yield [process.pid], []
        finally:
            process.terminate()


@contextlib.contextmanager
def by_top(cluster: Cluster, verb: str, *words: str) -> Watching:
    with contextlib.closing(
        Display(cluster, "ssi", verb, "-c", str(cluster.number), *words)
    ) as top:
        top.see("3 nodes up")
        yield [top.pid], []


@contextlib.contextmanager
def by_web(cluster: Cluster) -> Watching:
    with serving_web(cluster) as (server, address), browsing() as browser:
        page = browser.new_page()
        page.goto(address)
        page.get_by_text("3 nodes up").wait_for()
        told = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")
        yield [server.pid], [process["id"] for process in told["processInfo"]]


def measure(
    cluster: Cluster, monitor: list[int], browser: list[int], seconds: float
) -> list[float]:
    """Return the per cent of a core of the cluster with the monitor, and of the browser."""
    groups = [node["pid"] for node in cluster.nodes().values()]
    own = find_own(cluster)
    time.sleep(SETTLE_S)
    parts = [*own, *monitor, *(pid for group in groups for pid in group_members(group))], browser
    before = [read_cpu_s(pids) for pids in parts]
    time.sleep(seconds)  # the measured interval
    return [
        100 * (read_cpu_s(pids) - then) / seconds for pids, then in zip(parts, before, strict=True)
    ]


def main() -> int:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=20)
    args = parser.parse_args()
    figures: dict[str, list[list[float]]] = {}
    with running(3) as cluster:
        for _ in count_rounds(args.rounds):
            for name, watching in {
                "ssi events": by_events(cluster), "ssi top": by_top(cluster, "top"),
                ALONE: by_nobody(),
                "cluster top": by_top(cluster, "exec", "-it", "2", "--", "cluster", "top"),
                "ssi web": by_web(cluster),
            }.items():  # fmt: skip
                with watching as pids:
                    figures.setdefault(name, []).append(measure(cluster, *pids, args.seconds))
    alone, costs = [each[0] for each in figures[ALONE]], []
    print_row("per cent of a core", ["all", "watching", "ratio", "browser"])
    for name, rounds in figures.items():
        total, browser = zip(*rounds, strict=True)
        costs.append(statistics.median(a - b for a, b in zip(total, alone, strict=True)))
        row = (
            statistics.median(total),
            costs[-1],
            median_ratio(total, alone),
            statistics.median(browser),
        )
        print_row(name, (f"{figure:.2f}" for figure in row))
    return int(max(costs) > GOAL)


if __name__ == "__main__":
    sys.exit(main())

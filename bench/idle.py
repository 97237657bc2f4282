# SPDX-License-Identifier: GPL-2.0-or-later
"""Measure the host's memory and CPU time for idle nodes, with and without a monitor.

The CPU time covers the cluster and the monitor, but not the browser. The exit status is 1 if a
monitor adds more than 2 % of a core.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import socket
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from bench.bare import booting, make_ramdisk
from bench.goals import MONITOR_PERCENT
from bench.rows import count_rounds, fail_goal, is_for_table, report
from bench.setting import find_images, place_of, running
from ssi.host.processes import group_members
from support.clusters import Cluster
from support.monitors import Display, browsing, serving_web
from support.talks import read_line

NODE_MIB = 160
SETTLE_S = 2
ALONE = "without a monitor"

Watching = Iterator[tuple[list[int], list[int]]]
"""Yields the processes of the monitor and of the browser."""


def sum_pss(pids: Iterable[int]) -> int:
    """Return the proportional set size of these processes together."""
    total = 0
    for pid in pids:
        try:
            lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
        except OSError:
            continue  # the process has just ended
        total += sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))
    return total


def read_cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of these processes, finer than ticks tell it."""
    total = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):  # the process has ended
            total += time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid(3)
    return total


def find_own(cluster: Cluster) -> list[int]:
    """Return the processes that are the cluster's and no node's."""
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(os.fspath(place_of(cluster).control))
        size = struct.calcsize("3i")
        supervisor = struct.unpack(
            "3i", control.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size)
        )[0]
    guard = int(Path(f"/proc/{supervisor}/stat").read_text().rpartition(")")[2].split()[1])
    nodes = {pid for node in cluster.status().values() for pid in group_members(node["pid"])}
    # A node's orphans are the supervisor's children, too.
    children = Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split()
    return [guard, supervisor, *(int(pid) for pid in children if int(pid) not in nodes)]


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
        top.see(f"{cluster.count} nodes up")
        yield [top.pid], []


@contextlib.contextmanager
def by_web(cluster: Cluster) -> Watching:
    with serving_web(cluster) as (server, address), browsing() as browser:
        if not address:
            raise SystemExit(f"ssi web has ended: {server.communicate()[1].decode()}")
        page = browser.new_page()
        page.goto(address)
        page.get_by_text(f"{cluster.count} nodes up").wait_for()
        told = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")
        yield [server.pid], [process["id"] for process in told["processInfo"]]


def measure(
    cluster: Cluster, monitor: list[int], browser: list[int], seconds: float
) -> list[float]:
    """Return the per cent of a core of the cluster with the monitor, and of the browser."""
    groups = [node["pid"] for node in cluster.status().values()]
    own = find_own(cluster)
    time.sleep(SETTLE_S)
    parts = [*own, *monitor, *(pid for group in groups for pid in group_members(group))], browser
    before = [read_cpu_s(pids) for pids in parts]
    time.sleep(seconds)  # the measured interval
    return [
        100 * (read_cpu_s(pids) - then) / seconds for pids, then in zip(parts, before, strict=True)
    ]


@contextlib.contextmanager
def beside_bare(cluster: Cluster) -> Iterator[int]:
    """Run the bare kernel; yields its process group."""
    images = find_images()
    with tempfile.TemporaryDirectory(dir=place_of(cluster).state) as text:
        directory = Path(text)
        with booting(images, make_ramdisk(images, directory), directory) as bare:
            yield bare.group


def report_cpu(cluster: Cluster, bare: int, seconds: float) -> None:
    """Report the CPU time of the nodes themselves, without the supervisor and the switch."""
    nodes = (node["pid"] for node in cluster.status().values())
    groups = [group_members(group) for group in (bare, *nodes)]
    before = [read_cpu_s(pids) for pids in groups]
    time.sleep(seconds)  # the measured interval
    used = [read_cpu_s(pids) - then for pids, then in zip(groups, before, strict=True)]
    alone, *shares = (100 * one / seconds for one in used)
    report("CPU use of an idle node", "%", shares, "a bare kernel", [alone] * len(shares))


def report_memory(cluster: Cluster) -> None:
    """Report the proportional set sizes, which the host's other programs do not change."""
    nodes = [sum_pss(group_members(node["pid"])) for node in cluster.status().values()]
    report("idle node, PSS on the host", "MiB", nodes, "its RAM", [NODE_MIB << 20] * len(nodes))
    own = [sum_pss(find_own(cluster))]
    report(
        "supervisor, switch and uplinks, PSS", "MiB", own, f"the {len(nodes)} nodes", [sum(nodes)]
    )


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=4, help="of each monitor in a round")
    parser.add_argument("--nodes", type=int, default=3, help="at least 2")
    args = parser.parse_args()
    figures: dict[str, list[list[float]]] = {}
    with running(args.nodes, "-m", str(NODE_MIB)) as cluster:
        measure(cluster, [], [], args.seconds)  # the nodes come to rest
        if not is_for_table():
            report_memory(cluster)  # the bare kernel would share some pages
        with beside_bare(cluster) as bare:
            time.sleep(2 * args.seconds)  # CRIU's probe of the kernel ends, and the nodes rest
            report_cpu(cluster, bare, 6 * args.seconds)
        for _ in count_rounds(args.rounds):
            for name, watching in {
                "ssi events": by_events(cluster),
                "ssi top": by_top(cluster, "top"),
                ALONE: by_nobody(),
                "cluster top": by_top(cluster, "exec", "-it", "2", "--", "cluster", "top"),
                "ssi web": by_web(cluster),
            }.items():
                if is_for_table() and name in {"ssi events", "cluster top"}:
                    continue
                with watching as pids:
                    figures.setdefault(name, []).append(measure(cluster, *pids, args.seconds))
    alone, costly = [each[0] for each in figures.pop(ALONE)], []
    for name, rounds in figures.items():
        total = [each[0] for each in rounds]
        what = f"CPU use of {args.nodes} idle nodes with `{name}`"
        report(what, "%", total, ALONE, alone)
        if statistics.median(a - b for a, b in zip(total, alone, strict=True)) > MONITOR_PERCENT:
            costly.append(name)
    browser = [each[1] for each in figures["ssi web"]]
    report("CPU use of Chromium with the page", "%", browser, ALONE, alone)
    if costly:
        fail_goal(f"{', '.join(costly)}: watching costs more than {MONITOR_PERCENT:g} % of a core")


if __name__ == "__main__":
    main()

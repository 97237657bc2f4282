# SPDX-License-Identifier: GPL-2.0-or-later
"""Measure clusters of several sizes once each, compared with the first size.

The nodes have default options. The exit status is 1 if a node is lost unexpectedly.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import time
from pathlib import Path

from bench.idle import find_own, read_cpu_s, sum_pss
from bench.phases import WHOLE, time_recovery
from bench.rows import report, say
from bench.setting import NO_WINDOWS, running
from bench.workshop import time_way
from ssi.host.capacity import BOOTED_MIB
from ssi.host.limits import read_available_mib
from ssi.host.processes import group_members
from ssi.host.uml.cpus import TURN_NS
from ssi.testing import wait_until
from support.clusters import Cluster, run_in_ramdisk

SETTLE_S, IDLE_S, SERVICES_S = 15, 16, 1800
CALLS = 5
CRASHES = 3
LARGE, LARGEST = 32, 100
"""The sizes whose ratio shows which costs grow faster than the number of nodes."""
TURNS_AT = 32
CALLING = "onall dd if=/dev/zero of=/dev/null count=1000 status=none"

Figures = dict[tuple[str, str], float]
"""By name and unit."""


def time_verb(cluster: Cluster, *words: str) -> float:
    """Return the seconds that `ssi` takes; a large cluster would miss the tests' deadline."""
    began = time.monotonic()
    environment = cluster.ssi.person.environment
    done = subprocess.run(["ssi", *words], env=environment, capture_output=True, check=False)
    if done.returncode or b"killed" in done.stderr:
        raise SystemExit(f"ssi {' '.join(words)}: {done.stderr.decode()}")
    return time.monotonic() - began


def have_services(cluster: Cluster, count: int) -> bool:
    """Return whether each node runs its sshd, and init has run all rc.nodeup."""
    time.sleep(count / 50)  # frequent polls would slow the start
    system = cluster.try_run(1, "systemctl", "is-system-running").out.strip()
    if system == "degraded":
        raise SystemExit(cluster.run(1, "systemctl", "--failed"))
    nodes = cluster.run(1, "systemctl", "show", "--value", "--property=Nodes", "ssh").strip()
    state = json.loads(run_in_ramdisk(cluster, 2, "cat /run/ssi/state.json").out)["state"]
    return (system, nodes) == ("running", f"1-{count}") and not state["view"]["events"]


def wait_for_services(cluster: Cluster, count: int) -> None:
    """Wait for the end of the work that follows a start."""
    wait_until(lambda: have_services(cluster, count), "all services run", timeout=SERVICES_S)


def measure_idle(cluster: Cluster, count: int) -> Figures:
    """Return the host's cost for each node, with its share of supervisor, switch and uplinks."""
    time.sleep(SETTLE_S)
    groups = (group_members(node["pid"]) for node in cluster.status().values())
    pids = [*find_own(cluster), *(pid for group in groups for pid in group)]
    before = read_cpu_s(pids)
    time.sleep(IDLE_S)  # the measured interval
    return {
        ("CPU use per idle node", "%"): 100 * (read_cpu_s(pids) - before) / IDLE_S / count,
        ("memory (PSS) per idle node", "MiB"): sum_pss(pids) / count,
    }


def report_turns(cluster: Cluster) -> None:
    """Report what the kernels gain by taking turns: the supervisor's file switches them."""
    fds = (fd for pid in find_own(cluster) for fd in Path(f"/proc/{pid}/fd").iterdir())
    switch = next(fd for fd in fds if "memfd:turns" in str(fd.resolve()))
    times: dict[int, list[float]] = {0: [], TURN_NS: []}
    for turn_ns in 3 * [*times]:
        with switch.open("r+b") as file:
            file.write(turn_ns.to_bytes(4, "little"))
        times[turn_ns].append(time_way(cluster, "/", ("bash", CALLING)))
    what = f"{TURNS_AT} nodes: 2000 system calls on each"
    report(what, "ms", times[TURN_NS], "without time slices", times[0])


def measure_crashes(cluster: Cluster, count: int) -> float:
    """Crash the last nodes one by one, report the phases, and return the median recovery time."""
    recoveries = []
    for victim in range(count, count - CRASHES, -1):
        wait_for_services(cluster, victim)
        recoveries.append(time_recovery(cluster, victim))
    if len(cluster.status()) != count - CRASHES:
        raise SystemExit(cluster.ssi("ls"))
    wholes = [sum(phases.values()) for phases in recoveries]
    for phase in recoveries[0]:
        times = [phases[phase] for phases in recoveries]
        report(f"{count} nodes: recovery, {phase}", "s", times, "all phases", wholes)
    return statistics.median(wholes)


def report_growth(largest: Figures, large: Figures) -> None:
    """Compare the start and the recovery of the two sizes."""
    start, recovery = ("start, per node", "s"), (WHOLE, "s")
    for what, ours, theirs in (
        ("start", LARGEST * largest[start], LARGE * large[start]),
        (WHOLE, largest[recovery], large[recovery]),
    ):
        report(f"{LARGEST} nodes: {what}", "s", [ours], f"{LARGE} nodes", [theirs])


def measure(cluster: Cluster, count: int) -> Figures:
    """Start the stopped cluster with `count` nodes and a fresh root, measure it, and stop it."""
    number = str(cluster.number)
    start_s = time_verb(cluster, "start", str(count), "-c", number, "--fresh", *NO_WINDOWS)
    began = time.monotonic() - start_s
    say(f"{count} nodes are up after {start_s:.1f} s")
    wait_for_services(cluster, count)
    figures = {
        ("start, per node", "s"): start_s / count,
        ("start and all services, per node", "s"): (time.monotonic() - began) / count,
        **measure_idle(cluster, count),
    }
    # The later commands end all nodes' rest, which keeps the host's CPUs busy for seconds.
    for command in ("onnode N true", "ps -e", "clreg set size 1", "onall true"):
        way = "bash", command.replace("N", str(count))
        times = [time_way(cluster, "/", way) for _ in range(CALLS)]
        figures[f"`{command}`", "ms"] = statistics.median(times)
    if count == TURNS_AT:
        report_turns(cluster)
    figures[WHOLE, "s"] = measure_crashes(cluster, count)
    figures["stop", "s"] = time_verb(cluster, "stop", number)
    return figures


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[4, 100, 64, 32, 16])
    first, *others = parser.parse_args().nodes
    with running(1) as cluster:
        cluster.ssi("stop", str(cluster.number))
        results = {first: measure(cluster, first)}
        for count in others:
            if count * BOOTED_MIB > read_available_mib():
                say(f"{count} nodes are skipped: this host has too little memory")
                continue
            say(f"{count} nodes")
            results[count] = measure(cluster, count)
            for (what, unit), value in results[count].items():
                theirs = results[first][what, unit]
                report(f"{count} nodes: {what}", unit, [value], f"{first} nodes", [theirs])
        if {LARGE, LARGEST} <= results.keys():
            report_growth(results[LARGEST], results[LARGE])


if __name__ == "__main__":
    main()

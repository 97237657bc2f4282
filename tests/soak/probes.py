# SPDX-License-Identifier: GPL-2.0-or-later
"""Looks at a cluster from the host."""

from __future__ import annotations

import contextlib
import json
import subprocess
from collections.abc import Iterator

from soak.history import NODES, Beat, Sample, steady_time
from soak.node.places import SHARED, USER
from soak.patience import FOR_EVER_S, Violation
from support.clusters import Cluster

# Shell builtins only: a fork for each process would be a load of its own.
MEASURE = """\
show() {
    size=0
    while read -r key value _; do
        case $key in RssAnon:|VmSwap:) size=$((size + value)) ;; esac
    done </proc/$2/status || return
    set -- "$1" "$2" "$3" /proc/$2/fd/*
    echo "$1 $2 $size $(($# - 3)) $3"
}
read -r ssid </run/ssi/ssid.pid; read -r blocks </run/ssi/heap-blocks; show ssid "$ssid" "$blocks"
for process in /proc/[0-9]*; do
    read -r pid name _ parent _ <$process/stat && [ "$name" = "(porter)" ] || continue
    read -r name </proc/$parent/comm && [ "$name" != porter ] && show porter "$pid" 0 && break
done 2>/dev/null
"""
RECORDS = "ghosts bodies departures arrivals pagers kept connections undo"
PROCESSES = "ps -eww -o pid,ppid,pgid,user,stat,wchan:20,etimes,args"


def run(cluster: Cluster, node: int, script: str, given: bytes | None = None) -> str:
    """Return the output of a shell script, which must succeed."""
    done = cluster.try_run(node, "sh", "-ec", script, given=given, timeout_s=FOR_EVER_S)
    if done.status:
        raise Violation(f"node{node}: {script}: {done}")
    return done.out


def _run_in_ramdisk(cluster: Cluster, node: int, script: str) -> str:
    return cluster.try_run(node, "sh", "-c", script, timeout_s=FOR_EVER_S, ramdisk=True).out


def measure(cluster: Cluster, node: int) -> list[Sample]:
    """Return the sizes of a node's ssid and I/O proxy, as far as they run.

    A size includes the swapped pages, because leaked memory is the first to be swapped out.
    """
    rows = [line.split() for line in _run_in_ramdisk(cluster, node, MEASURE).splitlines()]
    return [
        Sample(row[0], node, steady_time(), *map(int, row[1:])) for row in rows if len(row) == 5
    ]


def read_lines(cluster: Cluster, name: str) -> list[str]:
    """Return the lines of a workload's file."""
    return run(cluster, NODES[-1], f"cat {SHARED}/{name}").splitlines()


def read_beats(cluster: Cluster, service: str, last: str = "+1") -> list[Beat]:
    """Return a service's beats, or the `last` of them."""
    lines = run(cluster, NODES[0], f"tail -n {last} {SHARED}/{service}").splitlines()
    return [Beat(name, float(moment)) for name, moment in map(str.split, lines)]


def find_unready(cluster: Cluster) -> list[str]:
    """Name the nodes that do not run commands, or do not see all nodes."""
    return [
        str(row)
        for row in cluster.status().values()
        if (row["state"], tuple(row["ring"]), tuple(row["members"])) != ("ready", NODES, NODES)
    ]


def find_incomplete_halves(cluster: Cluster) -> list[str]:
    """Name the halves of the mirror that have not caught up."""
    disks = json.loads(run(cluster, NODES[-1], "cluster disks --json || :"))
    return [str(disk) for disk in disks if disk["state"] not in {"leader", "whole"}]


def find_leftovers(cluster: Cluster) -> Iterator[str]:
    """Name the processes of the workloads, and ssid's records of any process."""
    listing = run(cluster, NODES[0], PROCESSES).splitlines()
    yield from (line for line in listing if line.split()[3] == USER or "-m soak." in line)
    for node in NODES:
        found = _run_in_ramdisk(cluster, node, f"cd /run/ssi; find {RECORDS} -type f")
        yield from (f"node{node} has /run/ssi/{name}" for name in found.split())


def describe(cluster: Cluster) -> Iterator[str]:
    """Yield each node's processes and ssid's records, as far as the node answers."""
    files = f"find {RECORDS} standins peers -type f ! -name '*.img'"
    records = f"cd /run/ssi; {files} | xargs grep -Hs '' | cut -c -2000"
    for node in cluster.status():
        for script, ramdisk in (f"SSI_PROC=local {PROCESSES}", False), (records, True):
            with contextlib.suppress(subprocess.TimeoutExpired, UnicodeError):
                done = cluster.try_run(node, "sh", "-c", script, timeout_s=30, ramdisk=ramdisk)
                yield f"node{node}# {script}\n{done.out}{done.err}"

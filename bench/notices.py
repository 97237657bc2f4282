#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""inotify between nodes: how long a notice takes, and what a watched folder costs its writers.

For the delay two players take turns: each creates a file when it hears of the other's file. For the
cost node 2 creates, writes and removes files in a folder that is unwatched, watched on node 2, or
watched on node 1. The variants take turns.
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

FOLDER = "/root/bench"
WATCHERS = (("nobody", None), ("node 2", 2), ("node 1", 1))

# Hears of files that are created in a folder.
WATCH = """
import ctypes, os, sys, time
libc = ctypes.CDLL(None)

def watch(folder, mask=0x100):
    watcher = libc.inotify_init1(0)
    assert libc.inotify_add_watch(watcher, folder.encode(), mask) > 0
    return watcher
"""

PLAY = (
    WATCH
    + """
theirs, ours, times, first = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4] == "first"
watcher = watch(theirs)
print("ready", flush=True)
start = time.perf_counter()
for number in range(times):
    if not first:
        os.read(watcher, 4096)
    os.close(os.open(f"{ours}/{number}", os.O_CREAT | os.O_WRONLY))
    if first:
        os.read(watcher, 4096)
print((time.perf_counter() - start) / times / 2 * 1e3, flush=True)
"""
)

DRAIN = (
    WATCH
    + """
watcher = watch(sys.argv[1], 0x38a)
print("ready", flush=True)
while True:
    os.read(watcher, 65536)
"""
)

WRITE = """
import os, sys, time
start = time.perf_counter()
for number in range(int(sys.argv[2])):
    name = f"{sys.argv[1]}/{number}"
    with open(name, "w") as file:
        file.write("some words")
    os.unlink(name)
print((time.perf_counter() - start) / int(sys.argv[2]) * 1e6)
"""


def play(cluster: Cluster, nodes: tuple[int, int], times: int) -> float:
    """Return how long a notice takes between two players, in ms."""
    cluster.run(1, "mkdir", "-p", f"{FOLDER}/a", f"{FOLDER}/b")
    words = (f"{FOLDER}/a", f"{FOLDER}/b", str(times))
    second = cluster.start_python(nodes[1], PLAY, *words, "second")
    assert second.stdout
    second.stdout.readline()
    first = cluster.python(nodes[0], PLAY, words[1], words[0], words[2], "first")
    assert second.wait() == 0
    cluster.run(1, "rm", "-r", FOLDER)
    return float(first.split()[-1])


def write(cluster: Cluster, watching: int | None, files: int) -> float:
    """Return the time per file on node 2 while node `watching` watches the folder, in us."""
    cluster.run(2, "mkdir", FOLDER)
    watcher = cluster.start_python(watching, DRAIN, FOLDER) if watching else None
    if watcher:
        assert watcher.stdout
        watcher.stdout.readline()
    found = float(cluster.python(2, WRITE, FOLDER, str(files)))
    if watcher:
        watcher.kill()
        watcher.communicate()
    cluster.run(2, "rm", "-r", FOLDER)
    return found


def main() -> int:
    """Run the rounds on a cluster of two."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--times", type=int, default=200, help="turns of the players in a round")
    parser.add_argument("--files", type=int, default=2000, help="written in a round")
    args = parser.parse_args()
    delays: dict[str, list[float]] = {"one node": [], "two nodes": []}
    costs: dict[str, list[float]] = {name: [] for name, _ in WATCHERS}
    with running(2, "-m", "256") as cluster:
        for number in count_rounds(args.rounds):
            delays["one node"].append(play(cluster, (1, 1), args.times))
            delays["two nodes"].append(play(cluster, (1, 2), args.times))
            # The first run after a pause is slower, so the variants take turns at being first.
            for turn in range(len(WATCHERS)):
                name, watching = WATCHERS[(number + turn) % len(WATCHERS)]
                costs[name].append(write(cluster, watching, args.files))
    print_row("a notice", ["ms", "ratio"])
    for name, found in delays.items():
        ratio = median_ratio(found, delays["one node"])
        print_row(name, [f"{statistics.median(found):.3g}", f"{ratio:.2f}"])
    print()
    print_row("a file on node 2, watched by", ["us", "ratio"])
    for name, found in costs.items():
        ratio = median_ratio(found, costs["nobody"])
        print_row(name, [f"{statistics.median(found):.0f}", f"{ratio:.2f}"])
    return 0


if __name__ == "__main__":
    sys.exit(main())

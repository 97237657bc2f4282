# SPDX-License-Identifier: GPL-2.0-or-later
"""A connect and a round trip by localhost, to another node and inside one node.

The baselines are the other node's own address, and a cluster of an older version (older.py).
"""

from __future__ import annotations

import argparse
import json

from bench.older import COMMIT, running_older
from bench.rows import count_rounds, median_ratio, report
from bench.setting import running
from ssi.common.addresses import node_address
from support.clusters import Cluster

LOCALHOST = "127.0.0.1"

SERVE = """
import socket
server = socket.create_server(("", 8000))
print("serves", flush=True)
while True:
    with server.accept()[0] as client:
        while said := client.recv(64):
            client.sendall(said)
"""

# Prints the median times of a connect, and of a round trip, for each address; they take turns.
ASK = """
import json, socket, statistics, sys, time
times = {address: ([], []) for address in sys.argv[1:]}
for _ in range(300):
    for address, (connects, trips) in times.items():
        with socket.socket() as line:
            began = time.perf_counter()
            line.connect((address, 8000))
            connects.append(time.perf_counter() - began)
            for _ in range(4):
                began = time.perf_counter()
                line.sendall(bytes(64))
                line.recv(64)
                trips.append(time.perf_counter() - began)
print(json.dumps([[*map(statistics.median, both)] for both in times.values()]))
"""

LISTEN = """
import socket, statistics, time
times = []
for _ in range(20):
    with socket.socket() as server:
        began = time.perf_counter()
        server.listen()
        times.append(time.perf_counter() - began)
print(statistics.median(times))
"""

FAR, NEAR = 1.5, 1.05
"""The highest ratios, to another node and inside one node."""


def serve(cluster: Cluster) -> None:
    """Start the server on node 2; it ends with the cluster."""
    server = cluster.start_python(2, SERVE)
    assert server.stdout
    server.stdout.readline()


def ask(cluster: Cluster, node: int, *addresses: str) -> list[list[float]]:
    """Return the times of a connect and of a round trip, for each address."""
    times: list[list[float]] = json.loads(cluster.python(node, ASK, *addresses))
    return times


def compare(where: str, baseline: str, rounds: list[list[list[float]]], goal: float) -> list[str]:
    """Report rounds that each have our times and the baseline's; return the missed goals."""
    missed = []
    for index, what in enumerate(("connect", "round trip")):
        ours, theirs = ([one[side][index] for one in rounds] for side in (0, 1))
        report(f"{what} by localhost, {where}", "µs", ours, baseline, theirs)
        if median_ratio(ours, theirs) > goal:
            missed.append(f"a {what} {where} takes more than {goal} times that of {baseline}")
    return missed


def main() -> None:
    """Run the rounds on two clusters of two; fail if a ratio misses its goal."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=21)
    args = parser.parse_args()
    with running(2) as cluster, running_older(2) as older:
        serve(cluster)
        serve(older)
        far, near = [], []
        for _ in count_rounds(args.rounds):
            far.append(ask(cluster, 1, LOCALHOST, node_address(2)))
            near.append(ask(cluster, 2, LOCALHOST) + ask(older, 2, LOCALHOST))
        missed = compare("to another node", "that node's address", far, FAR)
        missed += compare("inside one node", f"version {COMMIT}", near, NEAR)
        print(f"listen() takes {float(cluster.python(2, LISTEN)) * 1e3:.1f} ms")
    if missed:
        raise SystemExit("; ".join(missed))


if __name__ == "__main__":
    main()

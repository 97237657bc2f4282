# SPDX-License-Identifier: GPL-2.0-or-later
"""Time a connect and a round trip through localhost, to a server on another node.

The baseline is that node's own address.
"""

from __future__ import annotations

import argparse
import os
import subprocess

from bench.goals import LOCALHOST_RATIO
from bench.rows import fail_goal, is_for_table, median_ratio, report
from bench.setting import running
from ssi.common.addresses import node_address
from support.clusters import Cluster

LOCALHOST, PORT = "127.0.0.1", 8002
NODES = 4
BASELINE = "that node's address"

SERVE = """
import socket, sys
server = socket.create_server(("", int(sys.argv[1])))
print("serves", flush=True)
while True:
    with server.accept()[0] as client:
        while said := client.recv(64):
            client.sendall(said)
"""

# For each address and port that it reads, prints the median times of a connect and of a round trip.
ASK = """
import socket, statistics, sys, time
for address, port in map(str.split, sys.stdin):
    connects, trips = [], []
    for _ in range(20):
        with socket.socket() as line:
            began = time.perf_counter()
            line.connect((address, int(port)))
            connects.append(time.perf_counter() - began)
            for _ in range(4):
                began = time.perf_counter()
                line.sendall(bytes(64))
                line.recv(64)
                trips.append(time.perf_counter() - began)
    print(statistics.median(connects), statistics.median(trips), flush=True)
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


Client = subprocess.Popen[bytes]


def prepare(cluster: Cluster) -> Client:
    """Start the server on node 2, and return a client on node 1; both end with the cluster."""
    server = cluster.start_python(2, SERVE, str(PORT))
    assert server.stdout
    server.stdout.readline()
    return cluster.start(1, "python3", "-c", ASK)


def ask(client: Client, address: str) -> list[float]:
    """Return the times of a connect to the server at `address`, and of a round trip."""
    assert client.stdin
    assert client.stdout
    os.write(client.stdin.fileno(), f"{address} {PORT}\n".encode())
    return [float(word) for word in client.stdout.readline().split()]


def compare(rounds: list[list[list[float]]]) -> list[str]:
    """Report rounds that each have our times and the baseline's; return the missed goals."""
    missed = []
    for index, what in enumerate(("connect", "round trip")):
        ours, theirs = ([one[side][index] for one in rounds] for side in (0, 1))
        report(f"{what} through localhost, to another node", "µs", ours, BASELINE, theirs)
        if median_ratio(ours, theirs) > LOCALHOST_RATIO:
            missed.append(f"a {what} takes more than {LOCALHOST_RATIO} times that of {BASELINE}")
    return missed


def main() -> None:
    """Run the rounds; fail if a ratio misses its goal."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=150)
    args = parser.parse_args()
    with running(NODES) as cluster:
        cluster.wait_for_services()
        client = prepare(cluster)
        # A round is short, so that both of its sides find the host at one speed.
        rounds = [
            [ask(client, LOCALHOST), ask(client, node_address(2))] for _ in range(args.rounds)
        ]
        missed = compare(rounds)
        if not is_for_table():
            print(f"listen() takes {float(cluster.python(2, LISTEN)) * 1e3:.1f} ms")
        client.communicate()
    if missed:
        fail_goal("; ".join(missed))


if __name__ == "__main__":
    main()

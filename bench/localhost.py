# SPDX-License-Identifier: GPL-2.0-or-later
"""A connect and a round trip by localhost, to another node and inside one node.

The baselines are the other node's own address, and 127.0.0.2, which never leaves its node.
"""

from __future__ import annotations

import argparse
import json

from bench.rows import count_rounds, median_ratio, report
from bench.setting import running
from ssi.common.addresses import node_address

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

CASES = (
    ("to another node", 1, node_address(2), "that node's address", 1.5),
    ("inside one node", 2, "127.0.0.2", "127.0.0.2", 1.05),
)
"""The name, the client's node, the baseline's address and name, and the highest ratio."""


def main() -> None:
    """Run the rounds on a cluster of two; fail if a ratio misses its goal."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    missed = []
    with running(2) as cluster:
        server = cluster.start_python(2, SERVE)
        assert server.stdout
        server.stdout.readline()
        for where, node, address, baseline, goal in CASES:
            rounds = [
                json.loads(cluster.python(node, ASK, "127.0.0.1", address))
                for _ in count_rounds(args.rounds)
            ]
            for index, what in enumerate(("connect", "round trip")):
                ours, theirs = ([one[side][index] for one in rounds] for side in (0, 1))
                report(f"{what} by localhost, {where}", "µs", ours, baseline, theirs)
                if median_ratio(ours, theirs) > goal:
                    missed.append(f"a {what} {where} takes more than {goal} times the baseline")
        print(f"listen() takes {float(cluster.python(2, LISTEN)) * 1e3:.1f} ms")
        server.kill()
        server.communicate()
    if missed:
        raise SystemExit("; ".join(missed))


if __name__ == "__main__":
    main()

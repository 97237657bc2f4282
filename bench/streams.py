#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Bytes into a node and out of it by `ssi exec`, beside `cat` in the node and TCP between nodes.

The kinds take turns. While the bytes go, the nodes must stay members, and `ssi exec -- true` tells
how long others wait.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, os.fspath(Path(__file__).resolve().parents[1]))

from bench.setting import count_rounds, median_ratio, print_row, running

from support.clusters import Cluster

MIB = 1 << 20

CAT = 'a=$(date +%s%N); head -c "$0" /dev/zero | cat >/dev/null; echo $(($(date +%s%N) - a))'

TCP = """
import socket, sys, time
size, data = int(sys.argv[1]), bytes(65536)
if len(sys.argv) > 2:
    with socket.create_connection((sys.argv[2], 5555)) as connection:
        begun = time.perf_counter()
        for _ in range(size // len(data)):
            connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        connection.recv(1)
        print((time.perf_counter() - begun) * 1e9)
else:
    with socket.create_server(("", 5555)) as server:
        print("ready", flush=True)
        connection = server.accept()[0]
        while connection.recv(1 << 20):
            pass
        connection.sendall(b"x")
"""


def copy(cluster: Cluster, *argv: str, given: int = 0) -> float:
    """Run `argv` in node 1, `given` bytes going in; return how many seconds that took."""
    words = ["ssi", "exec", "-c", str(cluster.number), "1", "--", *argv]
    environment = cluster.ssi.person.environment
    begun = time.perf_counter()
    with subprocess.Popen(
        words, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, env=environment
    ) as client:
        assert client.stdin
        for _ in range(given // MIB):
            client.stdin.write(bytes(MIB))
        client.stdin.close()
        if client.wait():
            raise SystemExit(f"{argv[0]} ended with status {client.returncode}")
    return time.perf_counter() - begun


def copy_by_tcp(cluster: Cluster, size: int) -> float:
    """Send `size` bytes from node 2 to node 1; return how many seconds that took."""
    server = cluster.start_python(1, TCP, str(size))
    assert server.stdout
    server.stdout.readline()
    took = float(cluster.python(2, TCP, str(size), "192.168.50.1")) / 1e9
    server.communicate()
    return took


def main() -> int:
    """Run the rounds on a cluster of two."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--mib", type=int, default=64)
    args = parser.parse_args()
    size = args.mib * MIB
    names = ("cat in the node", "TCP between nodes", "into the node", "out of the node", "true")
    took: dict[str, list[float]] = {name: [] for name in names}
    with running(2) as cluster:
        for _ in count_rounds(args.rounds):
            took[names[0]].append(float(cluster.run(1, "sh", "-c", CAT, str(size))) / 1e9)
            took[names[1]].append(copy_by_tcp(cluster, size))
            took[names[2]].append(copy(cluster, "sh", "-c", "cat >/dev/null", given=size))
            took[names[3]].append(copy(cluster, "head", "-c", str(size), "/dev/zero"))
            took[names[4]].append(copy(cluster, "true"))
        if len(cluster.nodes()) != 2:
            raise SystemExit("a node was lost")
    print_row("", ["MB/s", "of cat"])
    for name in names[:-1]:
        speed = size / 1e6 / statistics.median(took[name])
        print_row(name, [f"{speed:.0f}", f"{median_ratio(took[names[0]], took[name]):.2f}"])
    print_row("ssi exec 1 -- true", [f"{statistics.median(took['true']) * 1e3:.0f} ms", ""])
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: GPL-2.0-or-later
"""Debian's etcd under faults. In a checkout: `.venv/bin/pytest -s examples/etcd`.

A client on each node writes and reads one key. The host notes the times, as the nodes' clocks lie.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from history import Operation, find_violations

from ssi.testing import Cluster, Job, Node, wait_until

PATIENCE_S = 180


class Etcd:
    """An etcd and a client on each node, and the clients' history."""

    def __init__(self, cluster: Cluster) -> None:
        self.history: list[Operation] = []
        self.servers: dict[Node, Job] = {}
        self._nodes = cluster.nodes
        self._clients: dict[Node, Job] = {}
        self._numbers = itertools.count(1)
        self._done = threading.Event()
        self.start(*self._nodes)

    def start(self, *nodes: Node) -> None:
        """Start the servers and the clients of some nodes."""
        peers = ",".join(f"{node.name}=http://{node.address}:2380" for node in self._nodes)
        for node in nodes:
            url = f"http://{node.address}"
            self.servers[node] = node.spawn(
                "etcd",
                f"--name={node.name}",
                "--data-dir=/data/etcd",
                f"--initial-cluster={peers}",
                f"--listen-peer-urls={url}:2380",
                f"--initial-advertise-peer-urls={url}:2380",
                f"--listen-client-urls={url}:2379",
                f"--advertise-client-urls={url}:2379",
            )
            self._clients[node] = node.spawn("python3", "/src/client.py", f"{node.address}:2379")

    def _operate(self, node: Node, verb: str) -> None:
        client, number, start = self._clients[node], next(self._numbers), time.monotonic()
        if client.poll() is not None:
            return
        client.write(f"{number} {verb}\n")
        try:
            result = client.wait_for_output(rf"^{number} (\w+)\n", timeout=PATIENCE_S)[1]
        except EOFError:  # the node has crashed
            result = "unknown"
        if result != "unknown":
            end = time.monotonic()
            self.history.append(Operation(node.number, verb == "put", int(result), start, end))
        elif verb == "put":
            self.history.append(Operation(node.number, True, number, start, math.inf))

    @contextlib.contextmanager
    def working(self, read: str) -> Iterator[None]:
        """Let the clients write and read during the block."""

        def work(node: Node) -> None:
            verbs = itertools.cycle(["put", read, read])
            while not self._done.wait(0.05):
                self._operate(node, next(verbs))

        with ThreadPoolExecutor(len(self._nodes)) as pool:
            results = pool.map(work, self._nodes)
            try:
                self.wait_served()
                yield
            finally:
                self._done.set()
            list(results)

    def wait_served(self, *nodes: Node, writes: bool = True) -> None:
        """Wait until each of these nodes, or of all, has answered three new writes or reads."""
        now = time.monotonic()

        def is_served() -> bool:
            new = (one for one in self.history if now < one.start and one.end < math.inf)
            served = [one.node for one in new if one.writes == writes]
            return all(served.count(node.number) >= 3 for node in nodes or self._nodes)

        wait_until(is_served, f"etcd serves on {nodes or 'all nodes'}", timeout=PATIENCE_S)


def test_etcd_is_linearizable_under_faults(ssi_cluster: Cluster) -> None:
    cluster, etcd = ssi_cluster, Etcd(ssi_cluster)
    a, b, c = cluster.nodes
    with etcd.working("get"):
        # Each node in turn, so the leader is among them.
        for alone, *others in (a, b, c), (b, a, c), (c, a, b):
            with cluster.partition([alone], others):
                etcd.wait_served(*others)
            etcd.wait_served()
        with cluster.cut(a, b), cluster.cut(a, c):
            etcd.wait_served(b, c)
        with cluster.drop(percent=5), cluster.delay(seconds=0.02, jitter=0.01):
            etcd.wait_served()
        with b.paused():
            etcd.wait_served(a, c)
        with a.skewed(3600), b.skewed(-30), c.slow_disk(0.1):
            etcd.wait_served()
        with c.failing_disk():
            assert etcd.servers[c].wait() != 0
            etcd.wait_served(a, b)
        cluster.crash(a, b, c)
        cluster.boot(a, b, c)
        etcd.start(a, b, c)
        etcd.wait_served()
    print(f"{len(etcd.history)} operations")
    assert not find_violations(etcd.history)


def test_the_same_check_catches_stale_reads(ssi_cluster: Cluster) -> None:
    """A serializable read asks no other member, so a lonely member answers from the past."""
    etcd = Etcd(ssi_cluster)
    a, b, c = ssi_cluster.nodes
    with etcd.working("stale"), ssi_cluster.partition([a], [b, c]):
        etcd.wait_served(b, c)
        etcd.wait_served(a, writes=False)
    violations = find_violations(etcd.history)
    print(f"{len(violations)} violations, such as: {violations[-1:]}")
    assert any(line.startswith("node1 read the stale") for line in violations)

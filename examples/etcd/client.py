# SPDX-License-Identifier: GPL-2.0-or-later
"""One client thread for each etcd member. The clients write and read a single key."""

from __future__ import annotations

import base64
import contextlib
import http.client
import itertools
import json
import math
from collections.abc import Iterator
from typing import Any

from history import Operation

from ssi.testing import Cluster, Node, wait_until

PATIENCE_S = 180


def encode(value: object) -> str:
    """Return a key or a value in the base64 form that etcd expects."""
    return base64.b64encode(str(value).encode()).decode()


def call(node: Node, method: str, **fields: object) -> dict[str, Any] | None:
    """Return etcd's answer; None if the result is unknown."""
    connection = http.client.HTTPConnection("localhost")
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.sock = node.connect(2379, timeout=3)
        connection.request("POST", f"/v3/kv/{method}", json.dumps({"key": encode("x"), **fields}))
        with connection.getresponse() as response:
            return json.load(response) if response.status == http.client.OK else None
    return None


class Clients:
    """The clients and their history. A `serializable` read may return stale data."""

    def __init__(self, cluster: Cluster, *, serializable: bool = False) -> None:
        self.history: list[Operation] = []
        self._cluster = cluster
        self._nodes = cluster.nodes
        self._serializable = serializable
        self._numbers = itertools.count(1)
        self._is_done = False

    def _work(self, node: Node) -> None:
        now = self._cluster.now
        while not self._is_done:
            self._cluster.sleep(0.1)
            value, start = next(self._numbers), now()
            end = now() if call(node, "put", value=encode(value)) else math.inf
            self.history.append(Operation(node.number, True, value, start, end))
            start = now()
            if answer := call(node, "range", serializable=self._serializable):
                value = int(base64.b64decode(answer["kvs"][0]["value"])) if "kvs" in answer else 0
                self.history.append(Operation(node.number, False, value, start, now()))

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        """Let the clients write and read during the block."""
        threads = [self._cluster.thread(self._work, node) for node in self._nodes]
        try:
            self.wait_served()
            yield
            self.wait_served()
        finally:
            self._is_done = True
        for thread in threads:
            thread.join()

    def wait_served(self, *nodes: Node, writes: bool = True) -> None:
        """Wait until each of `nodes` (by default all) has answered three new writes or reads."""
        now = self._cluster.now()

        def is_served() -> bool:
            new = (one for one in self.history if now < one.start and one.end < math.inf)
            served = [one.node for one in new if one.writes == writes]
            return all(served.count(node.number) >= 3 for node in nodes or self._nodes)

        wait_until(is_served, f"etcd serves on {nodes or 'all nodes'}", timeout=PATIENCE_S)

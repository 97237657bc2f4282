# SPDX-License-Identifier: GPL-2.0-or-later
"""Crashes that come at once: while `ssi rm` starts, a node may write its journal by chance."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator

from ssi.testing import wait_until
from support.clusters import Cluster


@contextlib.contextmanager
def crash_after(cluster: Cluster, node: int) -> Iterator[None]:
    """Kill `node` the moment that the block ends."""
    pid = cluster.status()[node]["pid"]
    try:
        yield
    finally:
        os.kill(pid, signal.SIGKILL)
    wait_until(lambda: node not in cluster.status(), f"node{node} is gone")

# SPDX-License-Identifier: GPL-2.0-or-later
"""A node that leaves takes no more processes, and `ssi stop` says how the node has ended."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator

import pytest

from support.clusters import Cluster, Ssi, started, wait_until


@pytest.fixture(scope="module")
def pair(ssi: Ssi) -> Iterator[Cluster]:
    """Two nodes."""
    with started(ssi, 2) as cluster:
        yield cluster


@pytest.fixture
def duo(pair: Cluster) -> Cluster:
    """Both nodes are up."""
    pair.restore(1, 2)
    return pair


# Each process ignores the first signals, and is soon replaced by its child.
RELAY = """
import os, signal, time
for number in signal.SIGTERM, signal.SIGHUP:
    signal.signal(number, signal.SIG_IGN)
os.closerange(0, 3)
os.fork()
while os.fork() == 0:
    time.sleep(0.005)
"""


def test_a_busy_node_takes_no_more_processes_and_leaves_in_order(duo: Cluster) -> None:
    pid = duo.run(1, "sh", "-c", "sleep 1000 <&- >&- 2>&- & echo $!").strip()
    duo.run(2, "python3", "-c", RELAY)
    words = ["ssi", "stop", "--json", str(duo.number), "2"]
    stop = duo.ssi.person.start(words, stdout=subprocess.PIPE)
    wait_until(lambda: duo.run(1, "clusternode_getstate", "2") != "UP\n", "node2 leaves")
    refused = duo.try_run(1, "migrate", "2", pid)
    assert refused.status == 1
    assert "node2 is not up" in refused.err
    assert json.loads(stop.communicate()[0])["killed"] == []
    assert stop.returncode == 0
    assert "ended with status -9" not in (duo.logs / "supervisor.log").read_text()
    assert duo.run(1, "where_pid", pid) == "1\n"


def test_a_node_that_cannot_give_up_the_root_is_killed(duo: Cluster) -> None:
    holds = "cd /sysroot; setsid sleep 1000 <&- >&- 2>&- &"
    assert duo.try_run(2, "sh", "-c", holds, ramdisk=True).status == 0
    stopped = duo.ssi.try_("stop", "--json", str(duo.number), "2")
    assert (stopped.status, json.loads(stopped.out)["killed"]) == (1, [2])

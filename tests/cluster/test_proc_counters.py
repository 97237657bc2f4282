# SPDX-License-Identifier: GPL-2.0-or-later
"""The counters of /proc never fall, and a CPU keeps its number, whatever happens to the nodes."""

import pytest

from ssi.testing import wait_until
from support.clusters import CPUS, answers, kill_daemon, stop_daemon

COUNTERS = "cpu", "ctxt", "processes", "intr", "softirq", "pgfault", "pgfree"


class Reader:
    """One reader, which may continue on any node."""

    def __init__(self, cluster):
        self._cluster = cluster
        self.highest = {}

    def read(self, node):
        """Check the counters; return the numbers of the CPUs."""
        text = self._cluster.run(node, "cat", "/proc/stat", "/proc/vmstat", "/proc/cpuinfo")
        lines = [line.split() for line in text.splitlines() if line]
        for name, *words in lines:
            for column, word in enumerate(words if name.startswith(COUNTERS) else ()):
                if word.isdigit():
                    assert int(word) >= self.highest.get((name, column), 0), (node, name, column)
                    self.highest[name, column] = int(word)
        cpus = [int(name[3:]) for name, *_ in lines if name[:3] == "cpu" and name[3:].isdigit()]
        assert cpus == [int(words[-1]) for words in lines if words[0] == "processor"]
        return cpus


def list_cpus(*nodes):
    return [(node - 1) * int(CPUS) + cpu for node in nodes for cpu in range(int(CPUS))]


def test_counters_outlast_their_node_and_the_node_that_has_shown_them(trio):
    reader = Reader(trio)
    assert reader.read(3) == list_cpus(1, 2, 3)
    trio.ssi("stop", str(trio.number), "2")
    trio.crash(3)
    wait_until(lambda: trio.run(1, "cluster").split() == ["1"], "node 1 is alone")
    assert reader.read(1) == list_cpus(1)
    kill_daemon(trio, 1)
    wait_until(lambda: answers(trio, 1), "a new ssid runs")
    assert reader.read(1) == list_cpus(1)
    trio.boot(3)
    assert reader.read(3) == reader.read(1) == list_cpus(1, 3)
    trio.boot(2)
    assert reader.read(2) == list_cpus(1, 2, 3)
    forks = reader.highest["processes", 0]
    trio.run(2, "sh", "-c", "for _ in $(seq 20); do /bin/true; done")
    wait_until(lambda: reader.read(1) and reader.highest["processes", 0] >= forks + 20, "counted")


@pytest.mark.slow
def test_a_silent_node_keeps_the_counters_that_another_node_has_shown(trio):
    reader = Reader(trio)
    reader.read(2)
    trio.run(3, "sh", "-c", "for _ in $(seq 200); do /bin/true; done")
    reader.read(1)
    with stop_daemon(trio, 3, 15):
        wait_until(lambda: not answers(trio, 3), "the ssid of node 3 is stopped")
        assert reader.read(2) == list_cpus(1, 2, 3)
    reader.read(3)

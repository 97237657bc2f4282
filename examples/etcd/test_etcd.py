# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks that Debian's etcd stays linearizable under faults.

In a clone, run `make setup ALSO=test` and then `.venv/bin/pytest -s examples/etcd`. With
`--ssi-replay`, the same tests run in virtual time, and a seed repeats a run exactly.
"""

from __future__ import annotations

import pytest
from client import Clients
from history import find_violations

from ssi.testing import Cluster

SETTINGS = """
ETCD_INITIAL_CLUSTER=node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{name}:2380
"""


@pytest.fixture
def cluster(ssi_cluster: Cluster) -> Cluster:
    for node in ssi_cluster.nodes:
        node.run("tee", "-a", "/etc/default/etcd", input=SETTINGS.format(name=node.name))
        node.run("systemctl", "enable", "etcd")
        node.run("sync")  # or a crash would undo these changes
        node.run("systemctl", "start", "--no-block", "etcd")
    return ssi_cluster


def test_a_rolling_restart_with_a_changed_configuration(cluster: Cluster) -> None:
    clients = Clients(cluster)
    with clients.working():
        for node in cluster.nodes:
            setting = "ETCD_LISTEN_METRICS_URLS=http://localhost:2381\n"
            node.run("tee", "-a", "/etc/default/etcd", input=setting)
            node.run("systemctl", "restart", "etcd")
            node.wait_for_port(2381)
            clients.wait_served()
    assert not find_violations(clients.history)


def test_random_faults(cluster: Cluster) -> None:
    clients = Clients(cluster)
    with clients.working(), cluster.random_faults() as schedule:
        schedule.wait(11)  # each kind once
    print(f"seed {schedule.seed}: {len(clients.history)} operations under {schedule.faults}")
    assert not find_violations(clients.history)


def test_a_failing_disk_and_a_power_failure(cluster: Cluster) -> None:
    a, b, c = cluster.nodes
    clients = Clients(cluster)
    with clients.working():
        pid = c.run("pgrep", "-x", "etcd").stdout.strip()
        with c.failing_disk():
            c.wait_until("test", "!", "-e", f"/proc/{pid}")
            clients.wait_served(a, b)
        cluster.crash(a, b, c)
        cluster.boot(a, b, c)
    assert not find_violations(clients.history)


def test_the_same_check_catches_stale_reads(cluster: Cluster) -> None:
    a, b, c = cluster.nodes
    clients = Clients(cluster, serializable=True)
    with clients.working(), cluster.partition([a], [b, c]):
        clients.wait_served(b, c)
        clients.wait_served(a, writes=False)
    violations = find_violations(clients.history)
    print(f"{len(violations)} violations, such as: {violations[-1:]}")
    assert any(line.startswith("node1 read the stale") for line in violations)

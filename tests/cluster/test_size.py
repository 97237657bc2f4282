# SPDX-License-Identifier: GPL-2.0-or-later
"""Clusters of more than a few nodes, and a state that is larger than corosync's messages."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from ssi.common.nodes import FEW
from support.clusters import run_in_ramdisk, started, wait_until

pytestmark = pytest.mark.long

LAST = FEW + 2

FILL = """
import subprocess
for number in range(170):
    subprocess.run(["clreg", "set", f"wide{number}", 500 * "\\U0001f600"], check=True)
"""


def count_rings(cluster):
    script = "grep -c 'new membership.*joined' /var/log/cluster/corosync.log"
    return int(run_in_ramdisk(cluster, 1, script).out)


def test_joiners_form_one_ring_and_a_failed_joiner_ends_no_other(ssi):
    with started(ssi, 1) as cluster, ThreadPoolExecutor() as pool:
        number, before = str(cluster.number), count_rings(cluster)
        adding = pool.submit(ssi.try_, "add", number, f"2-{LAST}")
        wait_until(lambda: 2 in cluster.nodes(), "node 2 boots")
        os.killpg(cluster.nodes()[2]["pid"], signal.SIGKILL)
        assert adding.result().status == 1
        assert "node2 died while it booted" in adding.result().err
        assert f"{FEW} of {LAST - 1} nodes have booted" in adding.result().err
        wait_until(lambda: cluster.run(1, "cluster") == f"1,3-{LAST}\n", "all others are up")
        assert count_rings(cluster) == before + 1

        cluster.run(1, "onall", "sh", "-c", "hostname >/root/last.$(hostname)")
        ssi("stop", number, "-t", "200")
        ssi("start", "1", "-c", number, *ssi.images.options)
        assert len(cluster.run(1, "sh", "-c", "cat /root/last.*").split()) == LAST - 1


def test_a_node_joins_a_cluster_whose_state_has_a_megabyte(ssi):
    with started(ssi, 1) as cluster:
        cluster.python(1, FILL)
        assert int(run_in_ramdisk(cluster, 1, "wc -c </run/ssi/state.json").out) > 1_000_000
        cluster.add(2)
        assert cluster.run(2, "clreg", "get", "wide169") == 500 * "\U0001f600" + "\n"


@pytest.mark.slow
def test_a_large_cluster_reboots(ssi):
    with started(ssi, LAST) as cluster:
        before = {node["pid"] for node in cluster.nodes().values()}
        cluster.try_run(1, "reboot")

        def list_new():
            nodes = cluster.nodes().values()
            return [one for one in nodes if one["state"] == "ready" and one["pid"] not in before]

        wait_until(lambda: len(list_new()) == LAST, "all nodes are back", timeout_s=240)


@pytest.mark.slow
def test_one_node_survives_the_crash_of_23(ssi):
    with started(ssi, 24) as cluster:
        cluster.run(24, "sh", "-c", "echo kept >/root/kept; sync /root/kept")
        cluster.crash(1, *range(3, 25))  # node 2 has mounted before node 1 added 8 journals
        assert cluster.run(2, "cat", "/root/kept") == "kept\n"
        wait_until(lambda: cluster.run(2, "cluster") == "2\n", "node 2 is alone")

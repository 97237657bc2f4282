# SPDX-License-Identifier: GPL-2.0-or-later
"""Debian's Prometheus scrapes the cluster's metrics, and fires the shipped alerts."""

from __future__ import annotations

import os
import signal
import socket
import struct
import urllib.request

import pytest

from ssi.testing import wait_until
from support.clusters import started
from support.packages import install_packages

SHIPPED = "/usr/lib/ssi/metrics"
SETTINGS = f"""
global: {{scrape_interval: 3s, evaluation_interval: 3s}}
rule_files: [{SHIPPED}/alerts.yml]
scrape_configs:
  - job_name: ssi
    static_configs: [targets: ["localhost:9664"]]
"""
SET_UP = f"""
cat >/etc/prometheus/prometheus.yml
cp {SHIPPED}/ssi-metrics.socket /etc/systemd/system
systemctl enable --now ssi-metrics.socket
systemctl restart prometheus
printf '[Service]\\nExecStart=false\\nRestart=always\\n' >/etc/systemd/system/flop.service
systemctl start flop
cluster metrics | promtool check metrics
"""


@pytest.mark.slow
def test_prometheus_sees_a_move_a_death_and_a_failed_unit(ssi):
    def expect(query):
        ask = "promtool", "query", "instant", "http://localhost:9090", query
        wait_until(lambda: "=>" in cluster.try_run(2, *ask).out, query)

    with started(ssi, 3, "-m", "500") as cluster:
        install_packages(cluster, "prometheus", "promtool")
        cluster.run(1, "sh", "-ec", SET_UP, given=SETTINGS.encode())
        expect("ssi_members == 3 and ssi_votes == 3 and ssi_votes_needed == 2")
        cluster.run(2, "sh", "-c", "migrate 3 $$; true")
        cluster.crash(3)
        expect("ssi_members == 2 and ssi_deaths_total == 1 and ssi_moves_total == 1")
        expect('ssi_unit_restarts_total{unit="flop.service"} > 1')
        for alert in "SsiNodeDied", "SsiUnitFailed":
            expect(f'ALERTS{{alertname="{alert}", alertstate="firing"}}')


def find_supervisor(cluster):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(os.fspath(cluster.control))
        return struct.unpack("3i", line.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


@pytest.mark.slow
def test_metrics_are_served_while_a_fence_hangs(ssi):
    """No death is confirmed while the supervisor is stopped, and so the root stands still."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def scrape():
        with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
            return answer.read().decode()

    with started(ssi, 3) as cluster:
        cluster.run(1, "cp", f"{SHIPPED}/ssi-metrics.socket", "/etc/systemd/system")
        cluster.run(1, "systemctl", "start", "ssi-metrics.socket")
        ssi("publish", "-c", str(cluster.number), f"{port}:9664")
        assert scrape() == cluster.run(1, "cluster", "metrics")
        # Node 3 dies with the lock of the root directory, and node 1 has cached no program.
        cluster.run(1, "sh", "-c", "echo 3 >/proc/sys/vm/drop_caches")
        cluster.run(3, "touch", "/.changed")
        supervisor, kernel = find_supervisor(cluster), cluster.status()[3]["pid"]
        os.kill(supervisor, signal.SIGSTOP)
        try:
            os.kill(kernel, signal.SIGKILL)
            wait_until(lambda: 'ssi_node_awaits_fence{node="3"} 1' in scrape(), "the alert's value")
        finally:
            os.kill(supervisor, signal.SIGCONT)
        wait_until(lambda: "ssi_deaths_total 1" in scrape(), "the death is confirmed")

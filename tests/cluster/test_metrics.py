# SPDX-License-Identifier: GPL-2.0-or-later
"""Debian's Prometheus scrapes the cluster's metrics, and fires the shipped alerts."""

from __future__ import annotations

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
cp {SHIPPED}/ssi-metrics* /etc/systemd/system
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

# SPDX-License-Identifier: GPL-2.0-or-later
"""The warnings of a start about a host with too few CPUs."""

import io

import pytest

from ssi.host.cluster.client.options import StartOptions
from ssi.host.cluster.client.planning import plan_start
from ssi.host.cluster.client.reporter import Reporter
from ssi.host.cluster.client.settings import StartSettings
from ssi.host.config import Config

EMULATED = {"driver": "qemu", "accel": "tcg"}


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        (
            {"nodes": "7", **EMULATED},
            "this host has enough CPUs for about 6 emulated nodes; with 7",
        ),
        ({"nodes": "6", **EMULATED}, ""),
        ({"nodes": "9", "hosts": "a,b", **EMULATED}, ""),
        ({"nodes": "12"}, ""),
        (
            {"cpus": "3"},
            "each node gets 3 CPUs, but this host has only 2; the nodes will be slow\n",
        ),
    ],
)
def test_a_start_warns_if_two_cpus_are_too_few(monkeypatch, tmp_path, options, warning):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("os.sched_getaffinity", lambda _: {0, 1})
    remarks = io.StringIO()
    settings = StartSettings(StartOptions(**options), 10001, None, None)
    plan_start(settings, Config(), Reporter(remarks))
    assert remarks.getvalue().startswith(warning)
    assert bool(remarks.getvalue()) == bool(warning)

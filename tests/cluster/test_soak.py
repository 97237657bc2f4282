# SPDX-License-Identifier: GPL-2.0-or-later
"""All features at once under seeded faults (tests/soak). `make soak` chooses the settings."""

from __future__ import annotations

import contextlib
import os
import traceback

import pytest

from soak import probes, report
from soak.history import NODES
from soak.journal import Journal
from soak.patience import FOR_EVER_S, Violation
from soak.run import Run, Settings
from support.clusters import started
from support.hosts import remote_hosts

SETTINGS = Settings(
    # This seed kills ssid and crashes a node, and then stops a node and kills an I/O proxy.
    seed=int(os.environ.get("SOAK_SEED", "1702")),
    minutes=float(os.environ.get("SOAK_MINUTES", "1.5")),
    disks=int(os.environ.get("SOAK_DISKS", "1")),
    hosts=int(os.environ.get("SOAK_HOSTS", "1")),
    runtimes=tuple(os.environ.get("SOAK_RUNTIMES", "python").split(",")),
)


@pytest.fixture
def cluster(ssi):
    options = ["-m", "400", "--disks", str(SETTINGS.disks)]
    with remote_hosts(ssi.person, SETTINGS.hosts - 1) as hosts:
        options += ["--hosts", ",".join(["localhost", *(host.name for host in hosts)])]
        with started(ssi, len(NODES), *options) as cluster:
            cluster.hosts = {host.name: host for host in hosts}
            yield cluster


@pytest.mark.short
@pytest.mark.timeout(60 * SETTINGS.minutes + 3 * FOR_EVER_S)
def test_soak(cluster):
    with (cluster.logs / "soak-history").open("w") as file:
        journal = Journal(file)
        try:
            with contextlib.closing(Run(cluster, SETTINGS, journal)) as run:
                run.perform()
        except Exception as error:
            found = error.args if isinstance(error, Violation) else (traceback.format_exc(),)
            lines = *report.explain(found, journal), *report.summarize(SETTINGS, journal)
            with contextlib.suppress(OSError):  # the cluster may have ended
                (cluster.logs / "soak-state").write_text("\n".join(probes.describe(cluster)))
            raise pytest.fail.Exception("\n".join(lines), pytrace=False) from None
        journal.say("\n".join(["no violation", *report.summarize(SETTINGS, journal)]))

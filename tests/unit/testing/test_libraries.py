# SPDX-License-Identifier: GPL-2.0-or-later
"""A user's pytest takes a checkout through PYTHONPATH, and has none of our libraries."""

import subprocess
import sys

import pytest

from ssi.host.paths import TOP


@pytest.mark.parametrize(
    "module",
    [
        "ssi.testing",
        "ssi.host.build.imports.fitting",
        "ssi.host.cluster.client.restarting",
        "ssi.host.cluster.disks.maintenance",
        "ssi.host.cluster.supervisor.main",
    ],
)
def test_a_cluster_needs_only_the_standard_library(module):
    argv = [sys.executable, "-PS", "-c", f"import {module}"]
    done = subprocess.run(
        argv, env={"PYTHONPATH": str(TOP / "src")}, capture_output=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, b"")

# SPDX-License-Identifier: GPL-2.0-or-later
"""Shows a race that only parallel threads expose. Run it with `pytest` in this directory.

The host needs a C compiler and at least two CPUs.
"""

import subprocess
from pathlib import Path

import pytest

from ssi.testing import Cluster


@pytest.fixture
def lost_updates(ssi_cluster: Cluster, tmp_path: Path) -> int:
    """Run counter.c in the node, and return the number of increments that it has lost."""
    source, program = Path(__file__).with_name("counter.c"), tmp_path / "counter"
    subprocess.run(["cc", "-O2", "-static", "-pthread", source, "-o", program], check=True)
    [node] = ssi_cluster.nodes
    node.copy_in(program, "/root/counter")
    return int(node.run("/root/counter").stdout)


@pytest.mark.ssi(1, separate=True, options=["--cpus", "2"])
def test_the_race_stays_hidden_while_threads_take_turns(lost_updates: int) -> None:
    assert lost_updates == 0


@pytest.mark.ssi(1, separate=True, driver="qemu", options=["--cpus", "2"])
def test_parallel_threads_lose_updates(lost_updates: int) -> None:
    assert lost_updates > 0

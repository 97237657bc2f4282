# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the race in server.py, which only a few seeds show.

In a clone, run `make setup ALSO=test` and then `.venv/bin/pytest -n auto --ssi-seeds 100
examples/replay`. docs/guide/replay.md describes what to do with a failing seed.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from ssi.testing import Cluster, Node, wait_until

PORT = 7000
KINDS = "partition", "cut", "drop", "delay", "duplicate", "skew"


def read(node: Node) -> list[str]:
    """Return a server's log."""
    with node.connect(PORT) as connection, connection.makefile() as answers:
        connection.sendall(b"read\n")
        return answers.readline().decode().split()


def write(cluster: Cluster, primary: Node, name: str, count: int) -> None:
    """Append `count` entries, at random times."""
    with primary.connect(PORT) as connection, connection.makefile() as answers:
        for number in range(count):
            cluster.sleep(cluster.random.uniform(0, 0.08))
            connection.sendall(f"append {name}{number}\n".encode())
            assert answers.readline() == b"ok\n"


@pytest.mark.ssi(replay=True)
def test_the_backup_gets_every_entry(ssi_cluster: Cluster) -> None:
    primary, backup = ssi_cluster.nodes
    for node, arguments in (primary, []), (backup, [primary.name]):
        node.copy_in(Path(__file__).with_name("server.py"), "server.py")
        node.spawn("python3", "server.py", *arguments)
        node.wait_for_port(PORT)

    with ssi_cluster.random_faults(kinds=KINDS, seconds=1):
        writers = [ssi_cluster.thread(write, ssi_cluster, primary, name, 200) for name in "ab"]
        for writer in writers:
            writer.join()

    write(ssi_cluster, primary, "last", 1)
    wait_until(lambda: "last0" in read(backup), "the backup has caught up")
    lost = sorted({*read(primary)} - {*read(backup)})
    assert not lost

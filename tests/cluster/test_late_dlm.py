# SPDX-License-Identifier: GPL-2.0-or-later
"""A dlm_controld that is late, and reads several events at once, costs no node and no recovery."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, run_in_ramdisk, started

FENCED = "fence status 3 receive"


def dump(cluster: Cluster, node: int) -> str:
    return run_in_ramdisk(cluster, node, "dlm_tool dump").out


def send(cluster: Cluster, node: int, signal: str) -> None:
    assert run_in_ramdisk(cluster, node, f"kill -{signal} $(pidof dlm_controld)").status == 0


def test_the_lockspace_hears_of_a_death_before_its_fence(ssi: Ssi) -> None:
    """In the other order the lockspace waits for ever if a second begins between the two."""
    with started(ssi, 3) as trio:
        send(trio, 2, "STOP")
        trio.crash(3)
        wait_until(lambda: FENCED in dump(trio, 1), "node1 has fenced node3")
        send(trio, 2, "CONT")
        trio.run(2, "touch", "/root/recovered")
        wait_until(lambda: FENCED in dump(trio, 2), "node2 has heard of the fence")
        assert "remove nodeid 3 reason" in dump(trio, 2).partition(FENCED)[0]


def test_a_member_greets_a_joiner_before_the_lockspace_starts(ssi: Ssi) -> None:
    """In the other order the joiner takes the member for the other side of a split."""
    with started(ssi, 3) as trio, ThreadPoolExecutor() as pool:
        trio.crash(1)
        trio.run(3, "touch", "/root/recovered")
        before = dump(trio, 2).count("receive_start 1:")
        send(trio, 3, "STOP")
        adding = pool.submit(trio.boot, 1)
        wait_until(lambda: dump(trio, 2).count("receive_start 1:") > before, "node1 mounts")
        send(trio, 3, "CONT")
        wait_until(lambda: "receive_start 3:" in dump(trio, 1), "node3 has answered")
        wait_until(lambda: "receive_protocol 3" in dump(trio, 1), "node3 has greeted node1")
        assert "stateful merge" not in dump(trio, 1)
        adding.result()
        assert trio.sees_all(1, 2, 3)

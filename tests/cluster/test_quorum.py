# SPDX-License-Identifier: GPL-2.0-or-later
"""The network fails: no joiners found a cluster beside a living one, a split has one side.

A node that writes may have the locks for it already, and misses the others later.
"""

from __future__ import annotations

import shutil
import signal
import subprocess

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, started
from support.person import Person

OWN_CLUSTER = ()


def rings(cluster: Cluster) -> dict[int, list[int]]:
    return {node: state["ring"] for node, state in cluster.status().items()}


@pytest.mark.slow
def test_joiners_that_see_only_each_other_wait(ssi: Ssi) -> None:
    with started(ssi, 1) as cluster:
        number = str(cluster.number)
        ssi("net", "-c", number, "partition", "1", "2,3")
        joining = ssi.person.start(["ssi", "add", number, "2", "3"])
        wait_until(
            lambda: rings(cluster) == {1: [1], 2: [2, 3], 3: [2, 3]}, "the joiners' own ring"
        )
        # Two of three are a majority, and still nothing happens to the root.
        quorate = ssi(
            "exec",
            "-c",
            number,
            "--ramdisk",
            "2",
            "--",
            "sh",
            "-c",
            "corosync-quorumtool | grep Quorate:; grep -c gfs2 /proc/mounts; true",
        )
        assert quorate.split() == ["Quorate:", "No", "0"]
        assert {n: s["state"] for n, s in cluster.status().items()} == {
            1: "ready",
            2: "ring",
            3: "ring",
        }
        cluster.run(1, "sh", "-c", "echo alive >/root/alive; sync /root/alive")
        ssi("net", "-c", number, "heal")
        assert joining.wait(timeout=90) == 0
        assert cluster.run(3, "cat", "/root/alive") == "alive\n"


def test_the_larger_side_of_a_split_lives(trio: Cluster) -> None:
    trio.ssi("net", "-c", str(trio.number), "partition", "1", "2,3")
    trio.run(2, "sh", "-c", "echo 2 >/root/split; sync /root/split")
    wait_until(lambda: set(trio.status()) == {2, 3}, "node1 is dead")
    trio.run(3, "rm", "/root/split")


def test_of_two_one_lives(trio: Cluster) -> None:
    trio.crash(3)
    trio.run(1, "sync", "-f", "/root")
    wait_until(lambda: trio.sees_all(1, 2), "node3 is out of the ring")
    trio.ssi("net", "-c", str(trio.number), "partition", "1", "2")
    trio.run(1, "sh", "-c", "echo 1 >/root/split; sync /root/split")
    wait_until(lambda: set(trio.status()) == {1}, "node2 is dead")
    trio.run(1, "rm", "/root/split")


@pytest.mark.slow
def test_a_founder_that_dies_has_a_successor(ssi: Ssi) -> None:
    with started(ssi, 1) as cluster:
        number = str(cluster.number)
        ssi("net", "-c", number, "partition", "1", "2,3")
        joining = ssi.person.start(["ssi", "add", number, "2", "3"])
        wait_until(
            lambda: rings(cluster) == {1: [1], 2: [2, 3], 3: [2, 3]}, "the joiners' own ring"
        )
        # The only node with the root mounted dies: now the joiners may mount, one of them first.
        cluster.crash(1)
        assert joining.wait(timeout=90) == 0
        cluster.run(3, "true")


def test_messages_that_are_late_or_lost_do_no_harm(trio: Cluster) -> None:
    number = str(trio.number)
    trio.ssi("net", "-c", number, "drop", "1", "2", "5%")
    trio.ssi("net", "-c", number, "delay", "all", "20ms")
    for node in (1, 2, 3):
        trio.run(node, "sh", "-c", f"for i in 1 2 3; do echo {node} >>/root/late; done")
    assert len(trio.run(1, "cat", "/root/late").split()) == 9
    assert set(trio.status()) == {1, 2, 3}
    trio.run(1, "rm", "/root/late")


def test_a_supervisor_that_is_killed_leaves_nothing(ssi: Ssi) -> None:
    number = str(ssi.json("start", "2", "--new", *ssi.images.options)["id"])
    processes = ssi.person.processes()
    (guard, supervisor) = keepers(ssi, number)
    subprocess.run(["kill", "-KILL", str(supervisor)], check=True)
    mine = {supervisor, guard} | {p for p, w in processes.items() if f"/{number}/" in w}
    wait_until(lambda: not mine & ssi.person.processes().keys(), "all have ended")
    assert int(number) not in [one["id"] for one in ssi.json("ls")]
    ssi("clean", "--kept", number)


def keepers(ssi: Ssi, number: str) -> list[int]:
    """Return the guard and the supervisor of a cluster; the guard first, or it would clean up."""
    processes = ssi.person.processes()
    return sorted(pid for pid, words in processes.items() if f"guard {number} " in words)


@pytest.mark.slow
def test_a_start_ends_the_nodes_that_killed_supervisors_have_left(ssi: Ssi) -> None:
    """Or two kernels would write to one root without knowing of each other."""
    number = str(ssi.json("start", "1", "--new", *ssi.images.options)["id"])
    ssi("exec", "-c", number, "1", "--", "sh", "-c", "echo kept >/root/kept; sync /root/kept")
    before = ssi.person.processes()
    for pid in keepers(ssi, number):
        subprocess.run(["kill", "-KILL", str(pid)], check=True)
    # The files that name the processes may be gone as well: the root's lock reveals them.
    shutil.rmtree(next(ssi.person.home.glob(f"run/ssi/{number}-*")))
    ssi("start", "1", "-c", number, *ssi.images.options)
    old = {pid for pid, words in before.items() if f"/{number}/" in words}
    assert old
    assert not old & ssi.person.processes().keys()
    assert ssi("exec", "-c", number, "1", "--", "cat", "/root/kept") == "kept\n"
    ssi("stop", number)
    ssi("clean", "--kept", number)


@pytest.mark.slow
def test_clusters_of_two_homes_leave_each_other_alone(ssi: Ssi) -> None:
    """Run-time files of both are in one directory, as with `sudo` with and without -H."""
    person = ssi.person
    other = Ssi(Person(person.home, person.top, person.uid, state="other"), ssi.images)
    with started(ssi, 1) as cluster:
        number = str(cluster.number)
        # With its users kept out of its kernel's memory, which is UML's other way to run them.
        other("start", "1", "-c", number, "--guarded", *ssi.images.options)
        other("exec", "1", "--", "touch", "/root/other")
        assert cluster.try_run(1, "ls", "/root/other").status
        other("stop", number)
        cluster.run(1, "true")
        other("clean", "--kept", number)


@pytest.mark.slow
def test_clean_removes_what_a_crash_of_the_host_left(ssi: Ssi) -> None:
    number = str(ssi.json("start", "2", "--new", *ssi.images.options)["id"])
    before = ssi.person.processes()
    for pid in keepers(ssi, number):
        subprocess.run(["kill", f"-{signal.SIGKILL.value}", str(pid)], check=True)
    ssi("clean")
    mine = {pid for pid, words in before.items() if f"/{number}/" in words}
    assert not mine & ssi.person.processes().keys()
    assert not list(ssi.person.home.glob(f"run/ssi/{number}-*"))
    # The data on the cluster's disk is still there.
    ssi("start", "1", "-c", number, *ssi.images.options)
    ssi("stop", number)
    ssi("clean", "--kept", number)

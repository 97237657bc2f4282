# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes die, and nothing that was acknowledged is lost."""

from __future__ import annotations

import concurrent.futures
import itertools
import os
import signal
import subprocess

import pytest

from ssi.testing import wait_until
from support.clusters import (
    FIND_DAEMON,
    Cluster,
    Ssi,
    answers,
    run_in_ramdisk,
    started,
    stop_daemon,
)
from support.journal import check_records, start_writers, wait_for_records
from support.marks import slowly
from support.terminal import attached

OWN_CLUSTER = ()


def test_a_node_crashes_and_rejoins(trio: Cluster) -> None:
    trio.run(1, "sh", "-c", "echo before >/root/rounds; sync /root/rounds")
    trio.crash(3)
    assert trio.run(1, "cat", "/root/rounds") == "before\n"
    trio.boot(3)
    assert trio.run(3, "cat", "/root/rounds") == "before\n"
    trio.run(1, "rm", "/root/rounds")
    assert trio.sees_all(1, 2, 3)


def test_no_acknowledged_write_is_lost(trio: Cluster) -> None:
    writers = start_writers(trio, (1, 2, 3))
    wait_for_records(writers, each=20)
    trio.crash(2)
    before = {node: len(writers[node].records) for node in (1, 3)}
    wait_for_records(writers, more_than=before, by=20, nodes=(1, 3))
    assert check_records(trio, writers, reader=3) == []
    trio.run(3, "rm", "/root/journal")


@pytest.mark.slow
def test_two_at_once(trio: Cluster) -> None:
    trio.run(1, "sh", "-c", "echo before >/root/two; sync /root/two")
    trio.crash(1, 2)
    trio.run(3, "sh", "-c", "echo after >>/root/two")
    trio.boot(1, 2)
    assert trio.run(2, "cat", "/root/two") == "before\nafter\n"
    trio.run(2, "rm", "/root/two")


@pytest.mark.parametrize("survivors", [(), *slowly((2,))])
def test_a_crash_of_all_is_repaired_at_the_next_start(ssi: Ssi, survivors: tuple[int, ...]) -> None:
    with started(ssi, 3) as cluster:
        number = str(cluster.number)
        for node in (1, 2, 3):
            cluster.run(node, "sh", "-c", f"echo {node} >/root/n{node}; sync -f /root")
        cluster.crash(*({1, 2, 3} - set(survivors)))
        if survivors:
            assert cluster.run(2, "cat", "/root/n3") == "3\n"
            ssi("stop", number)
        ssi("start", "3", "-c", number, *ssi.images.options)
        said = cluster.run(1, "cat", "/root/n1", "/root/n2", "/root/n3")
        assert said.split() == ["1", "2", "3"]


def test_who_dies_unasked_is_named_until_it_is_up_again(trio: Cluster) -> None:
    number = str(trio.number)
    with attached(trio, 2) as console:
        os.kill(trio.status()[2]["pid"], signal.SIGKILL)
        status, said = console.end()
    assert status == 69
    assert "node2 was lost at" in said
    wait_until(lambda: 2 not in trio.status(), "node2 is gone")
    assert "node2 was lost at" in trio.ssi("ls")
    (lost,) = next(c["lost"] for c in trio.ssi.json("ls") if c["id"] == trio.number)
    assert (lost["node"], "SIGKILL" in lost["why"]) == (2, True)
    tried = trio.try_run(2, "true")
    assert tried.status == 69
    assert "SIGKILL" in tried.err
    trio.crash(3)  # a deliberate crash
    assert "node3" not in trio.ssi("ls")
    trio.ssi("add", number, "2")
    assert "was lost" not in trio.ssi("ls")


def test_a_cluster_all_of_whose_nodes_are_lost_says_so(trio: Cluster) -> None:
    waiting = trio.start_python(1, "import time; time.sleep(600)")
    for node in trio.status().values():
        os.kill(node["pid"], signal.SIGKILL)
    _, said = waiting.communicate(timeout=60)
    assert b"node1 was lost at" in said
    wait_until(lambda: not trio.status(), "all are gone")
    assert all(f"node{node} was lost at" in trio.ssi("ls") for node in (1, 2, 3))


@pytest.mark.slow
def test_a_node_whose_root_has_failed_ends(trio: Cluster) -> None:
    """GFS2 withdraws after an error of the disk, or when it is told to."""
    withdraw = "for each in /sys/fs/gfs2/*/withdraw; do echo 1 >$each; done"
    run_in_ramdisk(trio, 2, withdraw)
    wait_until(lambda: 2 not in trio.status(), "node2 is gone")
    assert "GFS2 has withdrawn from the root file system" in trio.ssi("ls")
    # Until the power is off, ssid gets EIO from the root.
    assert trio.tracebacks.read_unexpected(2, "[Errno 5]") == []
    trio.run(1, "sh", "-c", "echo x >/root/goes-on; sync /root/goes-on; rm /root/goes-on")


@pytest.mark.slow
def test_a_node_whose_daemon_cannot_start_ends(trio: Cluster) -> None:
    """No other program does the daemon's work, and other nodes would wait for answers for ever."""
    run_in_ramdisk(trio, 2, f"{FIND_DAEMON} mv /usr/lib/ssi /usr/lib/gone; kill -9 $daemon")
    wait_until(lambda: 2 not in trio.status(), "node2 is gone")
    assert "its daemon (ssid) cannot start" in trio.ssi("ls")


@pytest.mark.slow
def test_the_kernel_ends_users_processes_first_when_memory_is_short(trio: Cluster) -> None:
    script = "for each in /proc/[0-9]*; do echo $(cat $each/comm $each/oom_score_adj); done"
    scores = run_in_ramdisk(trio, 1, f"({script}) 2>/dev/null").out.splitlines()
    for daemon in ("python3", "corosync", "dlm_controld", "launcher"):
        assert f"{daemon} -1000" in scores
    moved = "sleep 60 & migrate 2 $! && onnode 2 cat /proc/{self,$!}/oom_score_adj; kill $!"
    assert trio.run(1, "bash", "-c", moved) == "0\n0\n"


STOPPED_S = 25

# A new file needs a lock of the root: until a death is confirmed no node gets a lock.
GOES_ON = """\
mkdir -p /root/ticks; cd /root/ticks || exit
while [ ! -e /root/ticks.end ]; do
    mktemp -p /root/ticks >/dev/null; date +%s >>/root/ticks.said; sleep 0.2
done
"""


@pytest.mark.slow
def test_a_death_is_confirmed_without_the_daemons(trio: Cluster) -> None:
    """The fence agent waits for no daemon, as daemons may wait for the root."""
    trio.run(1, "sh", "-c", 'setsid sh -c "$0" </dev/null >/dev/null 2>&1 &', GOES_ON)
    stops = [stop_daemon(trio, node, STOPPED_S) for node in (1, 2)]
    wait_until(lambda: not answers(trio, 1), "the daemons are stopped")
    trio.crash(3)
    for stop in stops:
        assert stop.wait(60) == 0
    trio.run(1, "touch", "/root/ticks.end")
    ticks = [int(line) for line in trio.run(1, "cat", "/root/ticks.said").splitlines()]
    trio.run(1, "sh", "-c", "rm -r /root/ticks*")
    assert max(later - tick for tick, later in itertools.pairwise(ticks)) < STOPPED_S / 2


# Replaces this node's fence agent by one that waits for /run/go, and stops dlm_controld meanwhile.
SLOW = """\
rm -f /run/go /run/stopped
mv /sbin/fence_ssi /sbin/fence_ssi.now && cat >/sbin/fence_ssi <<end && chmod +x /sbin/fence_ssi
#!/bin/sh
cat >/run/given # dlm_controld writes this after the fork
kill -STOP \\$PPID; echo \\$PPID >/run/stopped
until [ -e /run/go ]; do sleep 0.1; done
exec /sbin/fence_ssi.now </run/given
end
"""


def test_a_slow_fence_agent_spares_the_next_boot(trio: Cluster) -> None:
    def count(text: str) -> int:
        return (trio.logs / "supervisor.log").read_text().count(text)

    admitted, asked = count("node3: admit"), count("asks to fence node3")
    assert run_in_ramdisk(trio, 1, SLOW).status == 0
    trio.crash(3)
    wait_until(lambda: not run_in_ramdisk(trio, 1, "[ -s /run/stopped ]").status, "it has begun")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        adding = pool.submit(trio.boot, 3)
        wait_until(lambda: count("node3: admit") > admitted, "node3 is admitted again")
        run_in_ramdisk(trio, 1, "touch /run/go")
        wait_until(lambda: count("asks to fence node3") > asked, "the host has decided")
        run_in_ramdisk(trio, 1, f"kill -CONT $(cat /run/stopped); {IN_TIME}")
        adding.result()
    assert trio.sees_all(1, 2, 3)
    assert run_in_ramdisk(trio, 1, "timeout 30 dlm_tool status").status == 0
    trio.run(3, "sh", "-c", f"{WRITE}; rm /root/twice")


def test_the_next_boot_waits_until_the_fence_is_recorded(trio: Cluster) -> None:
    def count(text: str) -> int:
        return (trio.logs / "supervisor.log").read_text().count(text)

    admitted, asked = count("node3: admit"), count("asks to fence node3")
    assert run_in_ramdisk(trio, 1, f"{SLOW}touch /run/go").status == 0
    trio.crash(3)
    wait_until(lambda: count("asks to fence node3") > asked, "the host has answered")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        adding = pool.submit(trio.boot, 3)
        wait_until(lambda: trio.sees_all(1, 2, 3), "node3 is in the ring")
        is_held_back = count("node3: admit") == admitted
        run_in_ramdisk(trio, 1, f"kill -CONT $(cat /run/stopped); {IN_TIME}")
        adding.result()
    assert is_held_back
    assert not count("has not confirmed that it recorded the fencing")
    trio.run(3, "sh", "-c", f"{WRITE}; rm /root/twice")


# Replaces this node's fence agent by one that fences node 3 only once node 3 has rejoined.
LATE = """\
mv /sbin/fence_ssi /sbin/fence_ssi.now && cat >/sbin/fence_ssi <<end && chmod +x /sbin/fence_ssi
#!/bin/sh
given=\\$(cat)
case \\$given in *node=3*)
    touch /run/asked
    for try in \\$(seq 300); do
        [ ! -e /sys/kernel/config/dlm/cluster/comms/3 ] || break
        sleep 0.02
    done
esac
echo "\\$given" | /sbin/fence_ssi.now
end
"""
IN_TIME = "mv /sbin/fence_ssi.now /sbin/fence_ssi"
GIVE_UP_AFTER = "corosync-cmapctl -s totem.consensus u32 {}"
WRITE = "echo x >/root/twice; sync /root/twice"


@pytest.mark.slow
def test_a_victim_is_a_member_again_before_it_is_dead(trio: Cluster) -> None:
    """The victim is lost twice: when it hangs and when it is killed. Other nodes may die, too.

    corosync gives up before the host does, as on a real machine.
    """
    for node in (1, 2):
        assert run_in_ramdisk(trio, node, LATE).status == 0
        assert run_in_ramdisk(trio, node, GIVE_UP_AFTER.format(2400)).status == 0
    group = str(trio.status()[3]["pid"])
    subprocess.run(["pkill", "-STOP", "-g", group], check=True)
    wait_until(
        lambda: any(not run_in_ramdisk(trio, n, "[ -e /run/asked ]").status for n in (1, 2)),
        "somebody is about to fence it",
    )
    subprocess.run(["pkill", "-CONT", "-g", group], check=True)
    wait_until(lambda: len(trio.status()) < 3, "somebody is dead")
    wait_until(
        lambda: any(not trio.try_run(n, "sh", "-c", WRITE).status for n in trio.status()),
        "somebody goes on",
    )
    left = trio.status()
    for node in {1, 2} & set(left):
        assert run_in_ramdisk(trio, node, IN_TIME).status == 0
        assert run_in_ramdisk(trio, node, GIVE_UP_AFTER.format(40000)).status == 0
    trio.boot(*{1, 2, 3} - set(left))
    assert trio.sees_all(1, 2, 3)
    trio.run(2, "rm", "/root/twice")

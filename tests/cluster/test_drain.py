# SPDX-License-Identifier: GPL-2.0-or-later
"""A node is cordoned, drained and stopped, and nobody's work ends."""

from __future__ import annotations

import json
import shlex
import subprocess

import pytest

from ssi.node.services.drain.service import STARTS_S
from ssi.testing import wait_until
from support import desktop
from support.clusters import started
from support.jobs import AWAIT, JOBS, Desk, Job, Tmux
from support.packages import install_packages
from support.prepared import share_prepared

UNIT = "[Service]\nExecStart=sleep infinity\n"


@pytest.fixture(scope="module")
def own(ssi):
    with started(ssi, 3, "-m", "400", "-r", str(share_prepared(ssi.images.root.parent))) as cluster:
        yield cluster


@pytest.fixture
def cluster(own):
    own.reset(1, 2, 3)
    for node in "123":
        own.run(1, "cluster", "uncordon", node)
    return own


def order(cluster, verb, node, *options):
    return cluster.ssi.try_(verb, str(cluster.number), str(node), *options)


def list_things(cluster, node, *options):
    result = order(cluster, "drain", node, "--json", *options)
    things = json.loads(result.out)
    assert result.status == any(one["fate"] == "blocks" for one in things), result
    return things


def list_blockers(cluster, node, *options):
    return [one for one in list_things(cluster, node, *options) if one["fate"] == "blocks"]


def find_init(cluster):
    return json.loads(cluster.run(1, "cluster", "--json"))["init_node"]


@pytest.mark.short
def test_a_drain_does_what_its_check_says(cluster):
    node = find_init(cluster)
    other = node % 3 + 1
    cluster.run(1, "tee", "/etc/systemd/system/nap.service", given=UNIT.encode())
    cluster.run(1, "systemctl", "start", "nap")
    job = Job(cluster, node, *JOBS["pipeline"])
    for options in ["--check"], []:
        assert cluster.run(1, "where_pid", job.pid) == f"{node}\n"
        fates = {
            one["pid"] or one["name"]: one["fate"] for one in list_things(cluster, node, *options)
        }
        assert "blocks" not in fates.values()
        assert (fates[int(job.pid)], fates["nap.service"]) == ("moves", "restarts")
    assert find_init(cluster) != node
    assert cluster.run(1, "systemctl", "show", "-pNodes", "nap") == f"Nodes={find_init(cluster)}\n"
    assert order(cluster, "drain", node).out == f"node{node} is drained\n"
    cluster.crash(node)
    job.finish(other)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("has_packages", [False, True], ids=["common", "installed"])
def test_interactive_work_does_not_block(cluster, has_packages):
    if has_packages:
        install_packages(cluster, *desktop.PACKAGES)
        cluster.run(1, "sh", "-c", desktop.ALLOW_SUDO)
    session = desktop.Desktop(cluster, 3, desktop.INSTALLED if has_packages else desktop.COMMON)
    for options in ["--check"], []:
        assert not list_blockers(cluster, 3, *options)
    cluster.crash(3)
    session.finish(1)


def test_each_node_in_turn_is_drained_stopped_and_added(cluster):
    jobs = [Tmux(cluster, 1), Job(cluster, 2, *JOBS["make"]), Job(cluster, 3, *JOBS["pool"])]
    for node in 1, 2, 3, 1:
        for verb in "drain", "stop", "add", "uncordon":
            result = order(cluster, verb, node)
            assert (result.status, "process" in result.err) == (0, False), result
    for job in jobs:
        job.finish(1)


def test_a_stop_moves_families_and_leaves_no_cordon(cluster):
    jobs = [Tmux(cluster, 3), Job(cluster, 3, *JOBS["pipeline"])]
    for _ in range(2):  # the second time, the node has only held ghosts
        assert json.loads(order(cluster, "stop", 3, "--json").out)["ended"] == []
        cluster.reset(1, 2, 3)
    assert "Cordon" not in cluster.run(1, "cluster", "-V", "3")
    for job in jobs:
        job.finish(1)


def test_what_blocks_is_named_and_lives_on(cluster):
    pinned = Job(cluster, 3, *JOBS["pipeline"])
    pinned.run(1, f"migrate --pin {pinned.pid}")
    queue = cluster.run(3, "ipcmk", "-S1").split()[-1]
    script = "sh", "-c", "echo $$; read line; echo $line"
    with cluster.start(3, *script) as here, cluster.start(3, "onnode", "2", *script) as away:
        pids = [int(one.stdout.readline()) for one in (here, away)]
        reasons = {one["pid"] or one["name"]: one["reason"] for one in list_blockers(cluster, 3)}
        assert reasons.keys() == {*pids, int(pinned.pid), f"semaphore set {queue}"}
        assert "pinned" in reasons[int(pinned.pid)]
        assert all("is a pipe" in reasons[pid] for pid in pids)
        assert [one.communicate(b"on\n")[0] for one in (here, away)] == [b"on\n"] * 2
    cluster.run(1, "sh", "-ec", f"ipcrm -s {queue}; migrate --unpin {pinned.pid}")
    assert not list_blockers(cluster, 3)
    pinned.finish(1)


def test_a_check_finds_that_the_other_nodes_have_no_room(cluster):
    program = f"import os; memory = b'x' * (200 << 20); os.system({AWAIT!r})"
    job = Job(cluster, 3, shlex.join(["python3", "-c", program]))
    for options in ["--check"], []:
        (blocker,) = list_blockers(cluster, 3, *options)
        assert (blocker["pid"], "MiB are free" in blocker["reason"]) == (int(job.pid), True)
    job.finish(1)


CONNECTED = """python3 -c "
import os, socket, time
line = socket.create_connection(('node2', 7655))
open('ready', 'w')
while not os.path.exists('go'): time.sleep(0.1)"
""".strip()
SERVER = """python3 -c "
import socket
server = socket.create_server(('', 7655))
open('ready', 'w')
server.accept()[0].recv(1)"
""".strip()


def test_a_connection_by_the_nodes_address_blocks_until_it_ends(cluster):
    server = Job(cluster, 2, SERVER)
    client = Job(cluster, 3, CONNECTED)
    for options in ["--check"], []:
        assert [one["kind"] for one in list_blockers(cluster, 3, *options)] == ["connection"]
    client.finish(1)
    server.finish(1)
    assert not list_blockers(cluster, 3)


def test_a_cordoned_init_node_keeps_its_units_and_gets_no_new_one(cluster):
    def find(name):
        return int(cluster.run(1, "systemctl", "show", "-PNodes", name))

    node = find_init(cluster)
    for name in "early", "late":
        cluster.run(1, "tee", f"/etc/systemd/system/{name}.service", given=UNIT.encode())
        cluster.run(1, "systemctl", "start", name)
        order(cluster, "cordon", node)
    cluster.run(1, "systemctl", "restart", "early", "late")
    assert find("early") == node != find("late")
    cluster.run(1, "systemctl", "stop", "early", "late")


@pytest.mark.slow
def test_a_drain_gives_a_unit_its_whole_time_to_start(cluster):
    node = find_init(cluster)
    delay = f"ExecStartPre=sh -c '! [ -e /root/slowly ] || sleep {STARTS_S + 10:.0f}'"
    unit = f"{UNIT}{delay}\nTimeoutStartSec=600\n"
    cluster.run(1, "tee", "/etc/systemd/system/slow.service", given=unit.encode())
    cluster.run(1, "sh", "-ec", "systemctl start slow; touch /root/slowly")
    assert list_blockers(cluster, node) == []
    assert cluster.run(1, "systemctl", "is-active", "slow") == "active\n"
    cluster.run(1, "sh", "-ec", "systemctl stop slow; rm /root/slowly")


def test_an_uncordon_ends_a_drain_that_waits_for_a_unit(cluster):
    node = find_init(cluster)
    delay = "ExecStartPre=sh -c '! [ -e /root/never ] || { rm /root/never; sleep infinity; }'"
    unit = f"{UNIT}{delay}\nTimeoutStartSec=infinity\n"
    cluster.run(1, "tee", "/etc/systemd/system/stuck.service", given=unit.encode())
    cluster.run(1, "sh", "-ec", "systemctl start stuck; touch /root/never")
    words = ["ssi", "drain", str(cluster.number), str(node)]
    drain = cluster.ssi.person.start(words, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
    wait_until(lambda: cluster.try_run(1, "ls", "/root/never").status, "the unit starts elsewhere")
    cluster.run(1, "cluster", "uncordon", str(node))
    assert b"was uncordoned during the drain" in drain.communicate(timeout=STARTS_S / 2)[1]
    assert drain.returncode == 1
    cluster.run(1, "systemctl", "stop", "stuck")


def test_a_cordon_outlasts_the_node_and_the_cluster(cluster):
    assert order(cluster, "cordon", 1).out == "node1 is cordoned\n"
    cluster.snapshot("cordoned")
    cluster.restore("cordoned")
    wait_until(cluster.is_settled, "all nodes are up")
    assert find_init(cluster) != 1
    desk = Desk(cluster, 2)
    for script in "onnode 1 true", "migrate 1 $$":
        assert "node1 is cordoned" in desk.try_run(2, script).err
    assert "only root" in desk.try_run(2, "cluster uncordon 1").err
    wait_until(lambda: desk.run(1, "fastnode") != "1\n", "node1 knows the others' loads")
    assert 'ssi_node_cordoned{node="1"} 1\n' in cluster.ssi("metrics", "-c", str(cluster.number))
    assert cluster.run(2, "onnode", "1", "hostname") == "node1\n"


WRITER = """\
[Service]
ExecStart=/bin/sh -c 'echo start node${SSI_NODE} >>/srv/held/log; exec sleep infinity'
ExecStop=/bin/sh -c 'sleep 2; echo stop node${SSI_NODE} >>/srv/held/log'
"""
HOLD = """
mkdir /srv/held; mkfs.ext4 -q /srv/held.img 8M
echo '/srv/held.img /srv/held ext4 loop,node=2:3' >/etc/fstab; mount /srv/held
echo 'wr:2345:service@2>3:writer' >>/etc/inittab.ssi; telinit q; systemctl start writer
"""


def test_a_disk_goes_and_returns_with_its_service(cluster):
    def expect(node, *words):
        lines = "".join(f"{word}\n" for word in words)
        wait_until(lambda: cluster.try_run(node, "cat", "/srv/held/log").out.endswith(lines), lines)

    cluster.run(1, "tee", "/etc/systemd/system/writer.service", given=WRITER.encode())
    cluster.run(2, "sh", "-ec", HOLD)
    user = Job(cluster, 2, f"exec 3</srv/held; {AWAIT}")
    assert {"disk", "process"} == {one["kind"] for one in list_blockers(cluster, 2)}
    expect(2, "start node2")
    user.finish(1)
    assert not list_blockers(cluster, 2)
    expect(3, "stop node2", "start node3")
    assert "Read-only" in cluster.try_run(2, "touch", "/srv/held/astray").err
    order(cluster, "uncordon", 2)
    order(cluster, "stop", 3)
    expect(2, "start node3", "stop node3", "start node2")
    order(cluster, "stop", 2)
    cluster.snapshot("alone")
    cluster.restore("alone")
    cluster.try_run(1, "systemctl", "start", "writer")
    assert cluster.run(1, "ls", "/srv/held") == "", "the service has started without its disk"

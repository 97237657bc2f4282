# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes on other hosts, which are namespaces with an sshd each (`make test-all PART=hosts`)."""

import hashlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import pexpect
import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import (
    DISK,
    DRIVER,
    SLOWNESS,
    Ssi,
    answers,
    kill_daemon,
    run_in_ramdisk,
    started,
)
from support.hosts import remote_hosts
from support.person import Person

APPEND = """
import itertools, os, sys
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_APPEND)
for number in itertools.count():
    os.write(fd, b"%d\\n" % number)
    os.fsync(fd)
    print(number, flush=True)
"""

# The node keeps the file's lock, and so writes on without asking any other node.
OVERWRITE = """
import mmap, os
fd, block = os.open("/root/block", os.O_WRONLY | os.O_CREAT | os.O_DIRECT), mmap.mmap(-1, 4096)
block.write(b"late" * 1024)
os.pwrite(fd, block, 0)
os.fsync(fd)
print(flush=True)
while True:
    os.pwrite(fd, block, 0)
"""
INSERT = """
import sqlite3
with sqlite3.connect("/root/rows.db", timeout=200, isolation_level=None) as rows:
    rows.execute("create table if not exists rows (number)")
    for _ in range(20):
        rows.execute("insert into rows select count(*) from rows")
    print(*rows.execute("select count(distinct number) from rows").fetchone())
    print(*rows.execute("pragma integrity_check").fetchone())
"""
WITHOUT_POPCNT = {
    # UML searches the host's flags for substrings, so avx512_vpopcntdq would count as popcnt.
    "uml": "sed 's/popcnt//g' /proc/cpuinfo >/tmp/cpu; mount --bind /tmp/cpu /proc/cpuinfo",
    "qemu": """
mount -t tmpfs -o mode=755 none /usr/local/bin
wrapper=/usr/local/bin/qemu-system-x86_64
echo '#!/bin/sh' >$wrapper
echo 'exec /usr/bin/qemu-system-x86_64 "$@" -global x86_64-cpu.popcnt=off' >>$wrapper
chmod 755 $wrapper
""",
}
BORROWING = """
import sys
from ssi.testing import Cluster
with Cluster(2, separate=False, data=0, options=sys.argv[1:]) as cluster:
    near, far = cluster.nodes
    image = (cluster.directory / "root.img").readlink()
    before = image.stat().st_mtime_ns
    far.run("sh", "-c", "echo synced >note; sync")
    far.crash()
    print(near.run("cat", "note").stdout.strip(), image.stat().st_mtime_ns == before)
"""
SLEEPER = "sleep 99 & until grep -q '(sleep) S' /proc/$!/stat; do :; done"
CLAIM = "dd if=/dev/zero of=/root/block bs=4k count=1 conv=notrunc,fsync"
READ = "dd if=/root/block bs=4k iflag=direct"


@pytest.fixture(scope="class")
def hosts(person):
    with remote_hosts(person, 2) as hosts:
        yield hosts


def list_hosts(cluster):
    return {node: row["host"] for node, row in cluster.status().items()}


def list_exports(cluster, node):
    return run_in_ramdisk(cluster, node, "ls /sys/kernel/config/nvmet/subsystems").out.split()


def wait_for_nodes(cluster, *nodes):
    wait_until(lambda: cluster.sees_all(*nodes), f"only {nodes} are left", timeout=120 * SLOWNESS)


def wait_until_empty(host):
    wait_until(lambda: not host.list_processes(), f"{host.name} runs nothing of ours")
    assert not host.run("find /tmp -name 'agent-*'")


def start_appending(cluster, node, path):
    writer = cluster.start_python(node, APPEND, path)
    assert writer.stdout.readline()
    return writer


def check_appended(cluster, node, path, writer):
    """Each record that the ended writer has synced is in the file, once."""
    synced = [0, *map(int, writer.stdout.read().split())]
    records = list(map(int, cluster.run(node, "cat", path).split()))
    assert records == list(range(len(records)))
    assert records[-1] >= synced[-1]


def wait_for_growth(cluster, node, path):
    size = cluster.run(node, "stat", "-c%s", path)
    wait_until(lambda: cluster.run(node, "stat", "-c%s", path) != size, "the writer goes on")


class TestFiveNodesOnThreeHosts:
    @pytest.fixture(scope="class")
    @staticmethod
    def spread(ssi, hosts):
        with started(ssi, 5, "--hosts", ",".join(host.name for host in hosts)) as cluster:
            yield cluster

    @pytest.fixture
    def cluster(self, spread):
        spread.reset(1, 2, 3, 4, 5)
        return spread

    def test_faults_and_pauses_reach_far_nodes(self, ssi, cluster):
        a, b, c = cluster.nodes[2:]
        with cluster.partition([a]):
            assert a.run("ping", "-c1", "-W1", b.address, check=False).returncode
            b.wait_until("ping", "-c1", "-W1", c.address)
        ssi("pause")
        assert ssi.try_("exec", "-t3", "5", "true").status == 124
        ssi("resume")
        a.wait_until("ping", "-c1", "-W1", c.address)
        assert cluster.sees_all(1, 2, 3, 4, 5)

    def test_the_nodes_run_on_their_hosts_and_open_no_port(self, ssi, cluster, hosts):
        assert list_hosts(cluster) == {1: "localhost", 2: "localhost", 3: "a", 4: "a", 5: "b"}
        program = {"uml": "linux", "qemu": "qemu"}[DRIVER.name]
        assert hosts[1].list_processes()[cluster.status()[5]["pid"]] == program
        assert ssi("ls", "-v").split()[-1] == "b"
        assert {line.split()[4][-5:] for line in hosts[1].run("ss -Hlntu").splitlines()} == {
            ":2222"
        }

    def test_files_processes_and_streams_cross_hosts(self, cluster):
        data = os.urandom(8 << 20)
        cluster.run(3, "sh", "-c", "cat >/root/data", given=data)
        sums = cluster.run(5, "onall", "sha256sum", "/root/data")
        assert sums == f"node1-5:\n{hashlib.sha256(data).hexdigest()}  /root/data\n"
        script = f"{SLEEPER}; migrate 5 $! && where_pid $!; kill $!"
        assert cluster.run(3, "sh", "-c", script) == "5\n"
        assert f"/dev/{DISK}" in cluster.run(5, "cat", "/proc/swaps")

    def test_sqlite_keeps_the_rows_of_three_hosts(self, cluster):
        writers = [cluster.start_python(node, INSERT) for node in (1, 3, 5)]
        assert [writer.stdout.read().split()[1:] for writer in writers] == 3 * [[b"ok"]]
        assert cluster.python(4, INSERT).split() == ["80", "ok"]

    def test_a_far_console_takes_a_login(self, person, cluster):
        argv = [*person.prefix, "ssi", "console", "-c", str(cluster.number), "5"]
        with pexpect.spawn(argv[0], argv[1:], env=person.environment, timeout=60) as console:
            console.expect("login: ")
            console.sendline("root")
            console.expect("Password: ")

    def test_a_published_port_leads_to_a_far_server(self, ssi, cluster):
        with socket.create_server(("127.0.0.1", 0)) as unused:
            port = unused.getsockname()[1]
        ssi("publish", str(cluster.number), f"{port}:8000")
        cluster.start(5, "python3", "-m", "http.server", "-d", "/etc")

        def fetch():
            argv = ["busybox", "wget", "-Yoff", "-qO-", f"http://127.0.0.1:{port}/passwd"]
            return subprocess.run(["timeout", "5", *argv], capture_output=True, check=False).stdout

        wait_until(lambda: fetch().startswith(b"root:"), "the server answers")

    def test_a_writer_outlives_both_servers_of_the_root(self, ssi, cluster):
        writer = start_appending(cluster, 5, "/root/served")
        for node in 1, 3:
            kill_daemon(cluster, node)
            wait_until(lambda node=node: answers(cluster, node), "ssid is back")
        cluster.crash(1)
        wait_for_growth(cluster, 3, "/root/served")
        assert (
            "no node on the main host serves the root"
            in ssi.try_("rm", str(cluster.number), "2").err
        )
        assert "--host localhost" in cluster.status()[5]["trouble"]
        cluster.boot(2)
        wait_for_growth(cluster, 3, "/root/served")
        cluster.crash(5)
        assert len(list_exports(cluster, 2)) == 2
        check_appended(cluster, 3, "/root/served", writer)

    def test_in_a_split_the_side_with_the_disk_lives(self, ssi, cluster):
        ssi("net", "-c", str(cluster.number), "partition", "1,2")
        wait_for_nodes(cluster, 1, 2)
        cluster.run(2, "sh", "-c", "echo >/root/split; sync")

    def test_a_host_that_is_cut_off_never_writes_again(self, ssi, cluster, hosts):
        assert cluster.start_python(3, OVERWRITE).stdout.readline()
        hosts[0].cut()
        try:
            wait_for_nodes(cluster, 1, 2, 5)
            cluster.run(5, *CLAIM.split())
            assert len(list_exports(cluster, 1) + list_exports(cluster, 2)) == 1
        finally:
            hosts[0].mend()
        wait_until_empty(hosts[0])
        assert cluster.run(1, *READ.split()) == 4096 * "\0"
        assert "its host a was lost: no answer" in ssi("ls")

    @pytest.mark.slow
    @pytest.mark.parametrize("fault", ["dies", "hangs", "agent", "switch"])
    def test_a_lost_host_costs_only_its_nodes(self, cluster, hosts, fault):
        host, path = hosts[0], f"/root/{fault}"
        writer, running = start_appending(cluster, 4, path), host.list_processes()
        switch = next(pid for pid, name in running.items() if name == "switch")
        if fault == "dies":
            host.kill()
        elif fault == "hangs":
            host.send("STOP", *running)
        else:
            host.send("KILL", switch if fault == "switch" else f"$(ps -o ppid= {switch})")
        wait_for_nodes(cluster, 1, 2, 5)
        check_appended(cluster, 5, path, writer)
        if fault == "dies":
            host.boot()
        elif fault == "hangs":
            host.send("CONT", *running)
        wait_until_empty(host)

    def test_a_stop_keeps_unsynced_files_and_leaves_nothing(self, ssi, cluster, hosts):
        cluster.run(1, "onall", "sh", "-c", "hostname >/root/last.$(hostname)")
        assert ssi.json("stop", str(cluster.number), "-t", "120")["killed"] == []
        for host in hosts:
            wait_until_empty(host)
        ssi("start", "1", "-c", str(cluster.number), *ssi.images.options)
        assert len(cluster.run(1, "sh", "-c", "cat /root/last.*").split()) == 5


def test_a_plain_cluster_grows_onto_a_host_whose_agent_ends_with_the_supervisor(ssi, hosts):
    with started(ssi, 1) as cluster:
        adding = "add", str(cluster.number), "2", "--host"
        (hosts[0].home / ".ssh/key.pub").unlink()
        refused = ssi.try_(*adding, "a")
        assert refused.status == 1
        assert "host a: " in refused.err
        assert "Permission denied" in refused.err

        (hosts[1].home / ".ssh/rc").write_text("echo Welcome")
        assert "of images to b" in ssi.try_(*adding, "b").err
        assert "node2 is already running on b" in ssi.try_(*adding, "localhost").err
        assert cluster.run(2, "stat", "-c%d", "/") == cluster.run(1, "stat", "-c%d", "/")
        assert "serve the root" in ssi.try_("stop", str(cluster.number), "1").err
        ssi("stop", str(cluster.number), "2")
        assert ssi.try_(*adding[:-1]).err == "node2 is up\n"
        assert list_hosts(cluster) == {1: "localhost", 2: "b"}

        stat = Path(f"/proc/{cluster.status()[1]['pid']}/stat").read_text()
        os.kill(int(stat.split()[3]), signal.SIGKILL)
        wait_until_empty(hosts[1])


def test_a_far_node_of_a_test_writes_above_the_prepared_image(ssi, person, hosts):
    python = "env", f"PYTHONPATH={person.top}/src", f"{person.top}/.venv/bin/python"
    options = "--hosts", hosts[0].name, *ssi.images.options
    script = person.start([*python, "-c", BORROWING, *options], stdout=subprocess.PIPE)
    assert script.communicate()[0] == b"synced True\n"


def test_condas_python_serves_on_both_hosts(ssi, person, hosts):
    if not shutil.which("micromamba"):
        pytest.skip("micromamba fetches Python from conda-forge: install it")
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        Path(directory).chmod(0o755)
        top = Path(directory, "conda")
        create = "micromamba", "create", "-qy", "-c", "conda-forge", "python=3.15", "pip"
        subprocess.run([*create, "-p", top], check=True)
        subprocess.run([top / "bin/pip", "-q", "install", TOP], check=True)
        hosts[0].run("mount -t tmpfs none /usr/local/bin")
        hosts[0].run(f"ln -s {top}/bin/python3 /usr/local/bin")
        try:
            theirs = Ssi(Person(person.home, top, person.uid), ssi.images)
            assert "Traceback" not in theirs.try_("doctor").err
            with started(theirs, 2, "--hosts", "a") as cluster:
                assert theirs("exec", "1", "onnode", "2", "hostname") == "node2\n"
                agents = [
                    pid
                    for pid, words in person.processes().items()
                    if words.startswith("python3 -ISc")
                ]
                assert {Path(f"/proc/{pid}/exe").readlink().name for pid in agents} == {
                    "python3.15"
                }
                cluster.crash(2)
                cluster.run(1, "touch", "survived")
        finally:
            hosts[0].run("umount /usr/local/bin")


@pytest.mark.slow
def test_a_process_does_not_move_to_a_lesser_cpu(ssi, hosts):
    hosts[0].run(WITHOUT_POPCNT[DRIVER.name])
    with started(ssi, 2, "--hosts", "a") as cluster:
        done = cluster.try_run(1, "sh", "-c", f"{SLEEPER}; migrate 2 $!; kill $!")
        assert done.status == 0
        assert re.search("the CPU of node2 lacks features that node1 has: .*popcnt", done.err)


@pytest.mark.slow
def test_a_login_by_ssh_agent_and_a_jump_host(ssi, person, hosts):
    hosts[0].run("ip link set lo up")
    keys, agent = person.home / ".ssh", person.home / "agent"
    jump = f"IdentityAgent {agent}\nHost behind\n    HostName ::1\n    ProxyJump a\n"
    (keys / "config").write_text(jump + (keys / "config").read_text())
    script = f"ssh-add {keys}/key && rm {keys}/key && echo && cat"
    argv = [*person.prefix, "ssh-agent", "-a", agent, "sh", "-c", f"{script}; ssh-agent -k"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"\n"
        with started(ssi, 2, "--hosts", "behind") as cluster:
            assert list_hosts(cluster)[2] == "behind"
            assert cluster.run(2, "onnode", "1", "hostname") == "node1\n"


@pytest.mark.slow
def test_an_agent_that_hears_nothing_ends_its_nodes(ssi, hosts):
    with started(ssi, 2, "--hosts", "a"):
        hosts[0].cut()
        wait_until_empty(hosts[0])


@pytest.mark.slow
@pytest.mark.usefixtures("hosts")
def test_far_nodes_use_a_mirror_and_reboot(ssi):
    with started(ssi, 3, "--hosts", "a", "--disks", "2") as cluster:
        before = cluster.status()[3]["pid"]
        cluster.try_run(3, "reboot")

        def is_back():
            nodes = cluster.status()
            return [row["state"] for row in nodes.values()] == 3 * ["ready"] and nodes[3][
                "pid"
            ] != before

        wait_until(is_back, "all nodes are back", timeout=240 * SLOWNESS)
        start_appending(cluster, 3, "/root/mirrored")
        cluster.crash(1)
        wait_for_growth(cluster, 2, "/root/mirrored")
        assert "has a mirror disk" in ssi.try_("add", str(cluster.number), "1", "--host", "b").err


@pytest.mark.slow
def test_most_of_many_hosts_die(ssi, person):
    # All hosts share this machine's CPUs, and two of those cannot run twelve emulated nodes.
    count, survivors = (10, 3) if DRIVER.features.slowness == 1 else (5, 1)
    names, last = ",".join("abcdefghij"[:count]), count + 2
    with remote_hosts(person, count) as hosts, started(ssi, last, "--hosts", names) as cluster:
        assert len(set(list_hosts(cluster).values())) == count + 1
        cluster.run(last, "onall", "sh", "-c", "hostname >>/root/all; sync /root/all")
        for host in hosts[survivors:]:
            host.kill()
        last_alive = survivors + 2  # nodes 1 and 2 run on the main host
        wait_for_nodes(cluster, *range(1, last_alive + 1))
        assert len(set(cluster.run(last_alive, "cat", "/root/all").split())) == last
        for host in hosts[survivors:]:
            host.boot()
        cluster.boot(*range(last_alive + 1, last + 1))
        assert ssi.json("stop", str(cluster.number), "-t", str(200 * SLOWNESS))["killed"] == []

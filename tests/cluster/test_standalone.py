# SPDX-License-Identifier: GPL-2.0-or-later
"""Separate machines share nothing, and keep what the other commands of ssi offer."""

import asyncio
import ctypes
import os

import pytest

from ssi.host.build import installer
from ssi.host.cluster.client.access import HostAccess
from ssi.host.cluster.disks.maintenance import replay_journals
from ssi.host.cluster.liveness import is_alive
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.disk import copy_disk
from ssi.monitor.actions import Action, ActionKind, perform
from ssi.monitor.state import MonitorState
from ssi.testing import NodeLost, SsiError, wait_until
from support.clusters import kill_daemon, started
from support.servers import exchange

SEPARATE = "--separate", "--data=256M"
ECHO = """
import socket
server = socket.create_server(("", 7000))
while client := server.accept()[0]:
    while data := client.recv(99999):
        client.sendall(data)
    client.close()
"""
UNIT = """\
[Service]
RuntimeDirectory=mine
ExecStart=/bin/sh -c 'hostname >/run/mine/name; expr 6 "*" 7007; exec sleep 1000'
ExecStop=/bin/sh -c 'sleep 1; expr 7 "*" 7007'
[Install]
WantedBy=multi-user.target
"""


@pytest.fixture(scope="module")
def machines(builder):
    assert builder.person.start(["mkdir", "volume"]).wait() == 0
    with started(builder, 2, *SEPARATE, "--wait", "-v", "volume:/src") as cluster:
        yield cluster


def sh(node, script):
    return node.run("sh", "-c", script).stdout


def works(node, *argv):
    return not node.run(*argv, check=False).returncode


def read_boot(node):
    try:
        return node.run("cat", "/proc/sys/kernel/random/boot_id", check=False).stdout or None
    except SsiError:
        return None


@pytest.mark.short
def test_files_ipc_and_processes_are_each_machines_own(machines):
    a, b = machines.nodes
    files = "/etc/x /var/lib/x /tmp/x /data/x /dev/shm/x /run/lock/x /dev/mqueue/x"
    sh(a, f"touch {files}; ipcmk -M 4096; echo shared >/src/x")
    pid = a.spawn("sh", "-c", "echo $$; exec sleep 1000").wait_for_output(r"\d+")[0]
    assert (
        sh(b, f"ls {files}; ipcs -m | grep 0x; kill {pid} && echo killed; cat /src/x") == "shared\n"
    )
    assert sh(b, "hostname; cat /etc/hostname; hostname -i") == f"node2\nnode2\n{b.address}\n"
    assert sh(a, "cat /etc/machine-id") != sh(b, "cat /etc/machine-id")
    assert "standalone node" in a.run("onnode", 2, "true", check=False).stderr
    assert works(a, "test", "/proc/1/root", "-ef", "/")
    assert a.run("ischroot", check=False).returncode == 1
    assert not works(a, "pkill", "-f", "python")
    assert (
        sh(a, f"kill {pid}; mount -t tmpfs none /mnt 2>&1 && umount /mnt && nproc")
        .strip()
        .isdigit()
    )
    assert (machines.directory / "root.img").is_symlink()
    assert machines.ssi("ps").count("agetty") == 2
    assert machines.ssi("exec", "all", "hostname") == "node1\nnode2\n"
    job = b.spawn("sh", "-c", "echo $$; exec sleep 1000")
    machines.ssi("kill", job.wait_for_output(r"\d+")[0])
    assert job.wait() == 143


@pytest.mark.short
def test_no_name_and_no_address_leads_round_a_partition(machines):
    a, b = machines.nodes
    server = a.spawn("python3", "-m", "http.server", "--bind", "::", 8000)
    a.wait_for_port(8000)
    names = a.name, *sh(a, "hostname -I").split()
    assert len(names) == 3
    assert all(works(b, "nc", "-zw9", name, 8000) for name in names)
    with machines.partition([a], [b]):
        for name in *names, "localhost", "192.168.50.200":
            assert not works(b, "nc", "-zw1", name, 8000)
    server.kill()


@pytest.mark.short
def test_a_crash_loses_what_only_another_machine_or_a_unit_could_have_synced(machines):
    a, b = machines.nodes
    b.run(
        "tee", "/etc/systemd/system/once.service", input="[Service]\nType=oneshot\nExecStart=true"
    )
    port = b.forward(7000)
    sh(b, "echo old >/var/lib/f; sync; echo new >>/var/lib/f; touch /dev/shm/y")
    b.run("systemctl", "start", "once")
    a.run("sync")
    b.crash()
    with pytest.raises(ConnectionResetError):
        exchange(port, b"")
    b.boot()
    assert sh(b, "cat /var/lib/f; ls /dev/shm") == "old\n"
    b.spawn("python3", "-c", ECHO)
    b.wait_for_port(7000)
    assert exchange(port, data := os.urandom(8 << 20)) == data


def test_a_machine_has_its_own_services_and_reboots_alone(machines):
    a, b = machines.nodes
    b.run("tee", "/etc/systemd/system/mine.service", input=UNIT)
    b.run("systemctl", "enable", "--now", "mine")
    assert not works(a, "systemctl", "is-active", "mine")
    b.wait_until("sh", "-c", "journalctl -u mine | grep 42042")
    first, second = read_boot(a), read_boot(b)
    b.spawn("reboot")
    wait_until(lambda: read_boot(b) not in {None, second})
    b.wait_until("grep", "-x", "node2", "/run/mine/name")
    b.wait_until("sh", "-c", "journalctl -u mine | grep -c 42042 | grep -x 2")
    assert "49049" in sh(b, "journalctl -u mine"), "the syslog ends after the units"
    assert read_boot(a) == first
    assert "42042" in (report := machines.report())["logs"]
    assert [*report] == ["faults", "jobs", "logs"]
    pid = sh(b, "systemctl show -p MainPID mine")
    kill_daemon(machines, 2)
    wait_until(lambda: read_boot(b))
    assert sh(b, "systemctl show -p MainPID mine; systemctl disable -q --now mine") == pid


@pytest.mark.short
def test_a_command_has_a_user_and_binary_output(machines):
    a = machines.node(1)
    said = a.run("sh", "-c", "echo $(id -un; id -gn; pwd) $USER >/dev/stdout", user="nobody")
    assert said.stdout == "nobody nogroup / nobody\n"
    assert a.run("cat", input=bytes(range(256)), text=False).stdout == bytes(range(256))
    with pytest.raises(SsiError, match="no user 'nemo'"):
        a.run("true", user="nemo")


@pytest.mark.parametrize("command", ["where_pid 1", "clusternode_shutdown 1"])
def test_a_command_of_the_single_image_refuses(machines, command):
    refused = machines.node(1).run(*command.split(), check=False)
    assert refused.returncode
    assert "this is a standalone node" in refused.stderr


def test_a_report_has_the_logs_since_the_first_boot(machines):
    a = machines.node(1)
    sh(a, "cd /var/log; echo early >a.log; touch -r /etc/hostname a.log")
    sh(a, "cd /var/log; echo prepared >b.log; touch -d yesterday b.log")
    logs = machines.report()["logs"]
    assert "/var/log/a.log <==\n    early" in logs
    assert "/b.log" not in logs


def test_a_monitor_shows_all_machines_and_the_faults(machines):
    job = machines.node(2).spawn("sleep", 4321)

    async def watch(picture):
        async def find(look):
            assert await picture.changes.wait_within(60, look)
            return look()

        following = asyncio.create_task(picture.run())
        await find(lambda: picture.members == [1, 2])
        [one] = await find(lambda: [p for p in picture.sample.processes if "4321" in p.command])
        for action in ("signal", "TERM", one.pid), ("cut", "2"), ("heal",):
            await perform(picture.access, Action(ActionKind(action[0]), *action[1:]))
        await find(lambda: picture.timeline[-1].text == "end of test network: partition 2")
        following.cancel()

    with machines._calling("top"):
        asyncio.run(watch(MonitorState(HostAccess(ClusterPlace(machines.number)))))
    assert job.wait() == 143
    assert "fault     test network: partition 2" in machines.ssi("events", "--past")


INSERT = """
import sqlite3
rows = sqlite3.connect("/src/rows.db", timeout=200, isolation_level=None)
rows.execute("create table if not exists rows (number)")
for _ in range(30):
    rows.execute("insert into rows select count(*) from rows")
print(*rows.execute("select count(distinct number) from rows").fetchone())
"""


def test_locks_in_a_volume_hold_between_machines_and_end_with_them(machines):
    a, b = machines.nodes
    jobs = [node.spawn("python3", "-c", INSERT) for node in (a, a, b, b)]
    assert [job.wait(300) for job in jobs] == [0] * 4
    assert max(int(job.stdout) for job in jobs) == 120
    b.spawn("flock", "-s", "/src/lock", "sh", "-c", "echo held; sleep 1000").wait_for_output("held")
    for node in a, b, a:
        assert works(node, "flock", "-sn", "/src/lock", "true")
        assert not works(node, "flock", "-n", "/src/lock", "true")
    waiter = a.spawn("flock", "/src/lock", "true")
    b.crash()
    b.boot()
    assert waiter.wait() == 0


def test_a_package_is_installed_on_one_machine(machines):
    a, b = machines.nodes
    machines.install("hello", node=b)
    assert sh(b, "hello") == "Hello, world!\n"
    assert not works(a, "test", "-e", "/usr/bin/hello")


def test_gdb_reaches_a_machine(machines):
    assert "#1 " in machines.ssi("gdb", "--lines", "2", "--", "-batch", "-ex", "backtrace")


def test_a_stop_and_a_snapshot_keep_each_root_and_spare_the_prepared_one(machines):
    a, b = machines.nodes
    before = (machines.directory / "root.img").stat()
    sh(b, "echo stopped >/etc/note")
    machines.ssi("stop", str(machines.number), "2")
    with pytest.raises(NodeLost):
        b.run("true")
    b.boot()
    sh(a, "echo saved >/etc/note")
    machines.snapshot("one")
    sh(a, "rm /etc/note; sync")
    machines.restore("one")
    assert [sh(node, "cat /etc/note") for node in (a, b)] == ["saved\n", "stopped\n"]
    after = (machines.directory / "root.img").stat()
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


def test_a_second_cluster_on_the_same_root_leaves_the_first_alone(machines):
    boot = read_boot(machines.node(1))
    with started(machines.ssi, 1, *SEPARATE) as second:
        second.snapshot("one")
        second.restore("one")
    assert read_boot(machines.node(1)) == boot


def test_a_root_of_another_version_is_renewed_once_for_all_tests(builder):
    copy_disk(builder.images.root, old := builder.person.home / "old.img")
    old.chmod(0o644)
    installer._stamp(old, b"", b"")
    used = []
    for _ in range(2):
        with started(builder, 1, *SEPARATE, "-r", str(old)) as cluster:
            used.append((cluster.directory / "root.img").readlink())
            assert sh(cluster.node(1), "hostname") == "node1\n"
    assert used[0] == used[1] != old


def test_machines_read_a_prepared_root_whose_node_was_killed(builder):
    image = builder.person.home / "killed.img"
    with started(builder, 1) as cluster:
        cluster.run(1, "sh", "-c", "echo late | dd of=/etc/late conv=fsync")
        cluster.crash(1)
        with cluster._calling("start"):
            wait_until(lambda: not is_alive(ClusterPlace(cluster.number)), "the cluster ends")
            replay_journals(ClusterPlace(cluster.number))
        copy_disk(cluster.directory / "root.img", image)
    image.chmod(0o644)
    with started(builder, 1, *SEPARATE, "-r", str(image)) as cluster:
        assert sh(cluster.node(1), "cat /etc/late") == "late\n"


def test_kept_machines_start_only_as_machines(builder):
    which = "-c", "10099"
    builder("start", "1", *which, *SEPARATE)
    builder("exec", *which, "1", "tee", "/etc/note", given=b"kept")
    builder("stop", "10099")
    builder("cp", *which, "1:/etc/note", "note")
    assert (builder.person.home / "note").read_text() == "kept"
    assert "were made for standalone nodes" in builder.try_("start", *which).err
    builder("start", *which, "--again")
    assert builder("exec", *which, "1", "cat", "/etc/note") == "kept"
    builder("stop", "10099")
    builder("clean", "--kept", "10099")


def count_dirty(path):
    """Return the pages of a file that the host has not written yet, by cachestat(2)."""
    counts = (ctypes.c_uint64 * 5)()
    with path.open("rb") as file:
        ctypes.CDLL(None).syscall(451, file.fileno(), bytes(16), counts, 0)
    return counts[1]


def test_a_kept_clusters_fsync_reaches_the_hosts_disk(builder):
    builder("start", "1", "-c", "10098", "--data=64M")
    disk, run = builder.person.state / "ssi/10098/data_1.img", ("exec", "-c", "10098", "1")
    builder(*run, "dd", "if=/dev/urandom", "of=/data/f", "bs=1M", "count=8", "oflag=direct")
    before = count_dirty(disk)
    builder(*run, "sync", "/data/f")
    after = count_dirty(disk)
    builder("rm", "10098", "1")
    builder("clean", "--kept", "10098")
    if not before:
        pytest.skip("the host shows no dirty pages")
    assert after == 0

# SPDX-License-Identifier: GPL-2.0-or-later
"""ssi.testing's commands and faults, volumes, pauses and the debuggers, on one cluster."""

import contextlib
import hashlib
import os
import re
import subprocess
import time

import pytest

from ssi.testing import FaultWarning, NodeLost, SsiError, wait_until
from support.clusters import answers, kill_daemon, started
from support.servers import exchange
from support.terminal import Terminal

INSERT = """
import sqlite3
with sqlite3.connect("/src/rows.db", timeout=200, isolation_level=None) as rows:
    rows.execute("create table if not exists rows (number)")
    for _ in range(15):
        rows.execute("insert into rows select count(*) from rows")
    print(*rows.execute("select count(distinct number) from rows").fetchone())
"""
CONTAINER = """
ip link add bridge0 type bridge
tc qdisc add dev bridge0 root netem delay 5ms
cd /data; mkdir lower upper work merged; echo below >lower/file
/bin/mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none merged
cat merged/file
"""


@pytest.fixture(scope="module")
def source(builder):
    assert builder.person.start(["mkdir", "my files, 1"]).wait() == 0
    return builder.person.home / "my files, 1"


@pytest.fixture(scope="module")
def bed(builder, source):
    volumes = "-v", f"{source.name}:/src", "-v", f"{source}:/mnt/read only:ro"
    with started(builder, 3, "--data", "64M", "--wait", *volumes) as cluster:
        yield cluster


@pytest.fixture
def cluster(bed):
    bed.reset(1, 2, 3)
    return bed


@pytest.fixture
def unharmed(cluster):
    """No node is lost, and no fault is left."""
    before = {row["pid"] for row in cluster.status().values()}
    yield cluster
    assert cluster.run(1, "onall", "true") == ""
    assert {row["pid"] for row in cluster.status().values()} == before
    assert cluster.ssi("fault") == "no faults\n"


def count_pings(node):
    return int(node.run("nstat", "-asz", "IcmpInEchos").stdout.split()[-2])


def ping(sender, receiver):
    return sender.run("ping", "-c1", "-W1", receiver.address, check=False).returncode == 0


def is_ahead(node, by_s):
    before, date, after = time.time(), float(node.run("date", "+%s.%N").stdout), time.time()
    return before - 1 < date - by_s < after + 1


def read_uptime(node):
    return float(node.run("python3", "-Sc", "import time; print(time.monotonic())").stdout)


@pytest.mark.short
def test_a_start_can_wait_for_the_services(cluster):
    assert cluster.run(1, "systemctl", "is-active", "ssh") == "active\n"


@pytest.mark.short
def test_commands(cluster):
    a, b, _ = cluster.nodes
    done = b.run("sh", "-c", "echo $X $PWD; cat >&2", input="ä", env={"X": "1"}, cwd="/etc")
    assert (done.returncode, done.stdout, done.stderr) == (0, "1 /etc\n", "ä")
    much = os.urandom(3 << 20)
    assert a.run("md5sum", input=much).stdout.split()[0] == hashlib.md5(much).hexdigest()
    with pytest.raises(subprocess.CalledProcessError, match=r"status 127\n.*No such file"):
        a.run("nothing")
    with pytest.raises(subprocess.TimeoutExpired):
        a.run("sleep", 777, timeout=1)
    a.wait_until("sh", "-c", "! pgrep -x sleep")
    with pytest.raises(TimeoutError, match="node1: `false`"):
        a.wait_until("false", timeout=0.5)
    with pytest.raises(NodeLost):
        cluster.node(9).run("true", check=False)


def test_jobs_ports_and_processes_are_each_nodes_own(cluster):
    a, b, _ = cluster.nodes
    server = a.spawn("nc", "-lk", 7000)
    a.wait_for_port(7000)
    with pytest.raises(TimeoutError):
        b.wait_for_port(7000, timeout=0.5)
    assert b.run("pkill", "-x", "nc", check=False).returncode == 1
    b.run("nc", "-N", a.address, 7000, input="hello\n")
    server.wait_for_output("^hello$")
    server.terminate()
    with pytest.raises(EOFError, match="status 143"):
        server.wait_for_output("more")


def test_copies(cluster, source):
    (source / "a:b").write_text("text")
    cluster.node(2).copy_in(source / "a:b", "/data/copy")
    cluster.node(2).copy_out("/data/copy", source)
    assert (source / "copy").read_text() == "text"


@pytest.mark.short
def test_faults_of_the_test_network_nest(unharmed):
    a, b, c = unharmed.nodes
    with unharmed.cut(a, b):
        with unharmed.partition([c], [a, b]):
            assert not ping(a, c)
            assert a.run("onnode", 3, "hostname").stdout == "node3\n"
        wait_until(lambda: ping(a, c))
        heard = count_pings(a), count_pings(b)
        assert not ping(a, b)
        assert not ping(b, a)
        assert (count_pings(a), count_pings(b)) == (heard[0] + 1, heard[1])
    with unharmed.drop(percent=100):
        assert not ping(b, c)
    with unharmed.delay(a, b, seconds=0.1):
        assert int(re.search(r"time=(\d+)", a.run("ping", "-c1", b.address).stdout)[1]) >= 199


def test_a_paused_node_freezes_its_programs_and_no_lock_of_the_root(unharmed):
    a, b, _ = unharmed.nodes
    # Not dash, which might be frozen in vfork and then be refused for that reason.
    writer = a.spawn("bash", "-c", "echo $$; while :; do date +%N >>beats; echo; done")
    pid = writer.wait_for_output(r"(\d+)\n\n")[1]
    with a.paused():
        assert "frozen" in b.run("migrate", 2, pid, check=False).stderr
        beats = b.run("cat", "beats").stdout
        a.run("sleep", 1)
        assert b.run("cat", "beats").stdout == beats
    wait_until(lambda: b.run("cat", "beats").stdout != beats)
    writer.kill()


def test_a_skew_neither_spreads_nor_is_corrected(unharmed):
    leader = unharmed.node(unharmed.status()[1]["init_node"])
    other, third = (node for node in unharmed.nodes if node != leader)
    with leader.skewed(3600), other.skewed(-30):
        kill_daemon(unharmed, other.number)
        wait_until(lambda: answers(unharmed, other.number))
        third.run("sleep", 9)  # each node compares the clocks in that time
        assert all(map(is_ahead, (leader, other, third), (3600, -30, 0), strict=True))
    assert all(is_ahead(node, 0) for node in unharmed.nodes)


def test_a_drift_neither_spreads_nor_is_corrected(unharmed):
    leader = unharmed.node(unharmed.status()[1]["init_node"])
    other, third = (node for node in unharmed.nodes if node != leader)
    with leader.drifting(10), other.drifting(-10):
        began = time.monotonic()
        third.run("sleep", 25)
        gain_s = (time.monotonic() - began) / 10
        assert all(map(is_ahead, (leader, other, third), (gain_s, -gain_s, 0), strict=True))
    assert all(is_ahead(node, 0) for node in unharmed.nodes)


def test_a_forwarded_port_leads_to_no_other_node(cluster):
    a, b, _ = cluster.nodes
    for address in a.address, "127.0.0.1":
        server = a.spawn("nc", "-lN", address, 7001)
        server.write("hello", close=True)
        a.wait_for_port(7001)
        with pytest.raises(ConnectionResetError):
            exchange(b.forward(7001), b"")
        assert exchange(a.forward(7001), b"") == b"hello"
        server.wait()


def test_a_partition_that_host_names_go_round_says_so(unharmed):
    a, b, _ = unharmed.nodes
    with (
        pytest.warns(FaultWarning, match="affected no packet.*node.address"),
        unharmed.partition([a]),
    ):
        a.run("ping", "-c1", b.name)


@pytest.mark.short
def test_a_block_ends_only_its_own_fault(cluster):
    a, b, _ = cluster.nodes
    with cluster.cut(a, b):
        assert not ping(a, b)
        cluster.ssi("fault", "skew", "3", "1h")
    said = cluster.ssi("fault")
    cluster.ssi("fault", "heal")
    assert said == "node3: clock +3600s\n"


def test_a_slow_direct_read_into_shared_memory_is_not_lost(cluster):
    a, b, _ = cluster.nodes
    b.run("sh", "-c", "yes | head -c 4096 >/data/ys; truncate -s 8192 /dev/shm/to; sync /data/ys")
    mapped = 'import mmap, os, time; memory = mmap.mmap(os.open("/dev/shm/to", os.O_RDWR), 0)\n'
    writes = "while True: memory[-1] = 1; print(1, flush=True); time.sleep(1)"
    reads = 'os.readv(os.open("/data/ys", os.O_DIRECT), [memory]); print(memory[:1])'
    writer = a.spawn("python3", "-c", mapped + writes)
    writer.wait_for_output("1")
    with b.slow_disk(20):
        said = b.run("python3", "-c", mapped + reads).stdout
    writer.kill()
    assert said == "b'y'\n"


def test_a_disk_is_slow_fails_and_loses_unsynced_writes(cluster):
    a, b, _ = cluster.nodes
    with b.slow_disk(0.3):
        began = time.monotonic()
        b.run("dd", "of=/data/log", "conv=fsync", input="synced\n")
        assert time.monotonic() - began >= 0.3
        b.run("tee", "-a", "/data/log", input="unsynced\n")
    with b.failing_disk(), a.skewed(-3600):
        with pytest.raises(subprocess.CalledProcessError, match="Input/output error"):
            b.run("dd", "of=/data/other", "conv=fsync", input="x")
        b.crash()
        with pytest.raises(SsiError, match="node2 is not up"), b.paused():
            pass
        b.boot()
        assert "node2: disk fails" in cluster.ssi("fault")
    assert b.run("cat", "/data/log").stdout == "synced\n"
    assert "log" not in a.run("ls", "/data").stdout.split()


def test_the_kernel_has_bridges_netem_and_overlays(cluster):
    assert cluster.node(3).run("unshare", "-mn", "sh", "-ec", CONTAINER).stdout == "below\n"


@pytest.mark.short
def test_a_volume_shows_each_edit_at_once(cluster, source):
    a, b, _ = cluster.nodes
    a.run("tee", "/src/note", input="one")
    assert (source / "note").stat().st_uid == source.stat().st_uid
    assert b.run("stat", "-c%U", "/src/note").stdout == "root\n"
    for text in "two", "a longer text", "":
        (source / "note").write_text(text)
        assert b.run("cat", "/src/note", "/mnt/read only/note").stdout == 2 * text
    a.run("cp", "/bin/hostname", "/src")
    assert a.run("onnode", 2, "./hostname", cwd="/src").stdout == "node2\n"


def test_a_user_owns_what_the_user_makes_in_a_volume(cluster, source):
    a, b, _ = cluster.nodes
    nobody = "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "sh", "-ec"
    a.run("sh", "-c", "mkdir -m 777 /src/open; touch /src/open/roots")
    a.run(*nobody, "mkdir d; umask 777; echo a >d/f; ! echo b >roots", cwd="/src/open")
    b.run(*nobody, "chmod 600 d/f; echo b >>d/f", cwd="/src/open")
    assert (source / "open/d/f").read_text() == "a\nb\n"
    b.run("chown", "5:6", "/src/open/d/f")
    assert a.run("stat", "-c%u:%g", "/src/open/d/f").stdout == "5:6\n"


def test_a_volume_is_confined(cluster, source):
    a = cluster.node(1)
    (outside := source.with_name("outside")).write_text("private")
    (source / "absolute").symlink_to(outside)
    (source / "relative").symlink_to("../outside")
    done = a.run("cat", "absolute", "relative", "../outside", cwd="/src", check=False)
    assert done.stderr.count("No such file") == 3
    a.run("/bin/mount", "-o", "remount,rw", "/mnt/read only")
    assert "Read-only" in a.run("touch", "/mnt/read only/new", check=False).stderr


def test_locks_in_a_volume_hold_between_nodes_and_end_with_them(cluster):
    a, _, c = cluster.nodes
    writers = [node.spawn("python3", "-c", INSERT) for node in cluster.nodes]
    assert [writer.wait(200) for writer in writers] == [0, 0, 0]
    assert max(int(writer.stdout) for writer in writers) == 45
    holder = c.spawn("flock", "/src/lock", "sh", "-c", "echo held; sleep 600")
    holder.wait_for_output("held")
    assert a.run("flock", "-n", "/src/lock", "true", check=False).returncode == 1
    c.crash()
    a.run("flock", "/src/lock", "true")
    assert holder.wait() == 69


def test_a_pause_halts_the_clocks_and_the_date_catches_up(unharmed):
    ssi, node = unharmed.ssi, unharmed.node(2)
    began, uptime = time.monotonic(), read_uptime(node)
    ssi("pause")
    assert "paused" in ssi("ls")
    assert "ssi resume" in ssi.try_("add", "4").err
    assert "the command is waiting" in ssi.try_("exec", "-t4", "1", "true").err
    ssi("resume")
    assert read_uptime(node) - uptime < time.monotonic() - began - 4
    assert all(is_ahead(node, 0) for node in unharmed.nodes)


def test_ssids_tasks_show_where_they_wait(cluster):
    job = cluster.node(2).spawn("sh", "-c", "echo; exec cat")
    job.wait_for_output("\n")
    assert re.search(r"Commands._run \(.*py:\d+\)\n  HostCommand.run ", cluster.ssi("tasks", "2"))
    job.kill()


def test_gdb_stops_in_the_kernel_while_the_cluster_waits(unharmed):
    ssi = unharmed.ssi
    argv = "env", "TERM=dumb", "ssi", "gdb", "--lines", "2"
    with contextlib.closing(Terminal(ssi.person, *argv)) as gdb:
        gdb.expect(r"\(gdb\) ")
        job = unharmed.node(2).spawn("hostname", "node2")
        gdb.type("break __se_sys_sethostname\rcontinue\r")
        gdb.expect(r"Breakpoint 1[.,][^#]*kernel/sys.c:\d+")
        gdb.type("backtrace\r")
        gdb.expect("fork_handler|entry_SYSCALL_64")
        assert ssi.try_("exec", "-t3", "1", "true").status == 124
        assert "ssi gdb" in ssi.try_("stop").err
        gdb.type("continue\r")
        assert job.wait() == 0
        gdb.type("\x03")
        gdb.expect(r"SIGINT[\s\S]*\(gdb\) ")
        gdb.type("quit\r")
        assert gdb.end()[0] == 0


def test_a_panic_leaves_a_backtrace_with_lines(cluster):
    with pytest.raises(NodeLost):
        cluster.node(3).run("sh", "-c", "echo c >/proc/sysrq-trigger")
    wait_until(lambda: "sysrq_handle_crash at drivers/tty/sysrq.c:" in cluster.ssi("logs"))

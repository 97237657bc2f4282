# SPDX-License-Identifier: GPL-2.0-or-later
"""The QEMU driver itself. `make test-all PART=qemu` also runs other files on this driver."""

import contextlib
import os
import signal
import subprocess
import sys
import time

import pytest

from ssi.host.paths import TOP
from ssi.host.processes import group_members, read_proc
from ssi.host.qemu.probes import try_kvm
from ssi.testing import wait_until
from support.clusters import DRIVER, started

pytestmark = pytest.mark.skipif(DRIVER.name != "qemu", reason="needs TEST_DRIVER=qemu")

COUNT = """
import itertools, time
for number in itertools.count():
    print(number, file=open("/root/count", "a"), flush=True)
    time.sleep(0.1)
"""
START = 'setsid python3 -c "$0" </dev/null >/dev/null 2>&1 & echo $!'


@contextlib.contextmanager
def kept(builder):
    """Yield a function that starts cluster 10001 with its persistent root disk."""
    try:
        yield lambda *words: builder.try_("start", "-c", "10001", "--console=none", *words)
    finally:
        builder.try_("stop", "10001")
        builder("clean", "--kept")


def test_a_root_moves_between_the_drivers_but_a_checkpoint_does_not(builder):
    def run(*argv):
        return builder("exec", "-c", "10001", "1", "--", *argv)

    with kept(builder) as start:
        assert start("1", "--fresh").status == 0
        pid = run("sh", "-c", START, COUNT).strip()
        wait_until(lambda: run("sh", "-c", "cat /root/count || true"))
        run("checkpoint", "-k", pid, "/root/saved")
        builder("stop", "10001")

        result = start("1", "--driver=qemu")
        assert result.status == 0, result.err
        assert ("emulates" in result.err) == bool(try_kvm())
        assert run("head", "-2", "/root/count") == "0\n1\n"
        refused = builder.try_("exec", "-c", "10001", "1", "--", "restart", "/root/saved")
        assert refused.status
        assert "saved on User-Mode Linux" in refused.err
        run("sh", "-c", "echo from QEMU >/root/note")
        builder("stop", "10001")

        # The kernel that works on a stopped cluster is the last driver's.
        builder("cp", "-c", "10001", "1:/root/note", "note")
        assert (builder.person.home / "note").read_text() == "from QEMU\n"
        builder("root", "check", "-c", "10001")
        assert "--driver qemu" in start("1").err
        assert run("cat", "/root/note") == "from QEMU\n"


def test_a_kernel_of_the_other_driver_is_refused(builder):
    result = builder.try_("start", "--new", "-k", str(builder.images.kernel))
    assert result.status == 1
    assert "use `--driver qemu`" in result.err


@pytest.mark.skipif(not try_kvm(), reason="this host has KVM")
def test_kvm_can_be_required(builder):
    result = builder.try_("start", "--new", "--driver=qemu", "--accel=kvm")
    assert result.status == 1
    assert "KVM is not available" in result.err
    assert builder.json("ls", "--all") == []


def test_nodes_are_sandboxed_have_the_hosts_date_and_leave_no_process(builder):
    with started(builder, 2, "--separate", "--data=64M", "--cpus=2", "--guarded") as cluster:
        groups = [row["pid"] for row in cluster.status().values()]
        assert all("Seccomp:\t2" in read_proc(group, "status") for group in groups)
        for node in cluster.nodes:
            assert node.run("nproc").stdout == "2\n"
            job = node.spawn("sh", "-c", "echo ready; read line; date +%s.%N")
            job.wait_for_output("ready")
            before = time.time()
            job.write(b"\n")
            job.wait()
            assert before - 0.2 < float(job.stdout.split()[1]) < time.time() + 0.2
        assert len(group_members(groups[1])) > 1, "the data disk has a server"
        cluster.crash(2)
        assert not group_members(groups[1])
    assert not group_members(groups[0])


def test_a_node_that_waits_for_its_host_is_not_fenced(builder):
    with started(builder, 2, "--token=2000") as cluster:
        before = cluster.status()
        os.killpg(before[2]["pid"], signal.SIGSTOP)
        time.sleep(10)  # five token timeouts
        os.killpg(before[2]["pid"], signal.SIGCONT)
        cluster.run(1, "onall", "touch", "/root/written")
        assert cluster.status()[2]["pid"] == before[2]["pid"]


COUNT_TIMER_INTERRUPTS = """
count() {
    awk '$1 == "LOC:" { print $2 } FILENAME ~ /uptime/ { print $1 }' /proc/interrupts /proc/uptime
}
for n in 1 2 3 4; do
    (: >/tmp/busy$n; while :; do :; done) &
    busy="$busy $!"
    until [ -e /tmp/busy$n ]; do :; done
done
count; sleep 5; count
kill $busy
"""


def test_only_the_tick_ends_the_time_slices_of_an_emulated_cpu(builder):
    """The tick comes 100 times a second. A timer for each slice would add over 1000 interrupts."""
    with started(builder, 1, "--accel", "tcg") as cluster:
        counted = cluster.run(1, "sh", "-c", COUNT_TIMER_INTERRUPTS)
    before, start_s, after, end_s = map(float, counted.split())
    assert (after - before) / (end_s - start_s) < 400


def test_only_parallel_threads_lose_updates():
    argv = [sys.executable, "-P", "-m", "pytest", "-pno:cacheprovider"]
    done = subprocess.run(
        argv, cwd=TOP / "examples/threads", capture_output=True, text=True, check=False
    )
    assert "= 2 passed" in done.stdout, done.stdout


def test_a_node_continues_when_its_debugger_is_killed(builder):
    with started(builder, 1, "--separate", "--data=64M") as cluster:
        killed = builder.try_("gdb", "--lines", "1", "--", "-batch", "-ex", "shell kill -9 $PPID")
        assert killed.status
        assert cluster.node(1).run("echo", "running", timeout=60).stdout == "running\n"

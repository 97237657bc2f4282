# SPDX-License-Identifier: GPL-2.0-or-later
"""A unit's limits hold by cgroups, on its own node and after a move."""

from __future__ import annotations

import re

import pytest

from ssi.testing import wait_until
from support.clusters import started
from support.packages import install_packages

# Each SIGUSR1 starts the next trial.
GREEDY = """#!/usr/bin/python3 -S
import os, signal, time
def say(word):
    with open("/srv/greedy", "a") as file:
        print(word, file=file)
    signal.sigwait([signal.SIGUSR1])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
kept = os.urandom(1 << 20) * 20
say(os.getpid())
children = 0
try:
    while children < 20:
        os.fork() or os._exit(0)
        children += 1
except BlockingIOError:
    pass
say(children)
began, spent = time.monotonic(), time.process_time()
while time.process_time() < spent + 1:
    pass
say(1 / (time.monotonic() - began))
more = kept * 2
say("alive")
"""
LIMITS = "MemoryMax=56M", "MemorySwapMax=0", "TasksMax=6", "CPUQuota=40%", "CPUWeight=50"


@pytest.fixture(scope="module")
def duo(ssi):
    with started(ssi, 2, "-m", "400") as cluster:
        yield cluster


def write_unit(cluster, name, *lines):
    text = "\n".join(["[Service]", *lines, ""]).encode()
    cluster.run(1, "tee", f"/etc/systemd/system/{name}.service", given=text)


def show(cluster, name, key):
    return cluster.run(2, "systemctl", "show", "-P", key, name).strip()


@pytest.mark.parametrize("way", [[1], pytest.param([2], marks=pytest.mark.short), [2, 1]], ids=str)
def test_limits_hold(duo, way):
    def read(index):
        return wait_until(lambda: duo.run(1, "cat", "/srv/greedy").split()[index:], "it says")[0]

    duo.write_program("/usr/local/bin/greedy", GREEDY)
    write_unit(duo, "greedy", "ExecStart=greedy", *LIMITS)
    duo.run(1, "sh", "-c", ": >/srv/greedy; systemctl restart greedy")
    pid = read(0)
    for node in way:
        duo.run(1, "migrate", "-w", str(node), pid)
    assert duo.run(way[-1], "cat", "/sys/fs/cgroup/greedy.service/cpu.weight") == "50\n"
    status = duo.run(2, "systemctl", "status", "greedy")
    assert float(re.search(r"Memory: (\S+)M \(max: 56M\)", status)[1]) >= 20
    assert "Ignored" not in status
    duo.run(1, "kill", "-USR1", pid)
    assert read(1) == "5"
    duo.run(1, "kill", "-USR1", pid)
    assert float(read(2)) < 0.5
    assert int(show(duo, "greedy", "CPUUsageNSec")) > 1e9
    duo.run(1, "kill", "-USR1", pid)
    wait_until(lambda: show(duo, "greedy", "ActiveState") == "failed", "the kernel kills it")
    assert show(duo, "greedy", "Result") == "oom-kill"
    for node in 1, 2:
        duo.node(node).wait_until("test", "!", "-e", "/sys/fs/cgroup/greedy.service")


@pytest.mark.parametrize("node", [1, 2])
def test_a_workers_oom_kill_restarts_the_unit_once_and_is_logged(duo, node):
    name = f"worker{node}"
    hog = f"onnode {node} dd if=/dev/zero of=/dev/null bs=40M"
    start = f"ExecStart=sh -c 'mkdir /srv/{name} && {hog}; exec sleep infinity'"
    write_unit(duo, name, start, "MemoryMax=20M", "MemorySwapMax=0", "Restart=on-failure")
    duo.run(1, "systemctl", "start", name)
    wait_until(lambda: show(duo, name, "NRestarts") == "1", "the unit restarts")
    duo.node(2).wait_until("systemctl", "is-active", name)
    duo.node(2).wait_until("sh", "-c", f"journalctl -u {name} | grep -q 'OOM killer'")
    duo.run(1, "systemctl", "stop", name)
    assert show(duo, name, "Result") == "success"
    assert duo.run(2, "journalctl", "-u", name).count("OOM killer") == 1


def test_limits_follow_onnode_a_reload_and_a_pause(duo):
    directory = "/sys/fs/cgroup/far.service"
    for most, verb in ("7", "start far"), ("9", "daemon-reload"):
        write_unit(duo, "far", "ExecStart=onnode 2 sleep infinity", f"TasksMax={most}")
        duo.run(1, "systemctl", *verb.split())
        duo.node(2).wait_until("grep", "-x", most, f"{directory}/pids.max")
    with duo.node(2).paused():
        pass
    assert duo.run(2, "cat", f"{directory}/cgroup.procs").strip() == show(duo, "far", "MainPID")
    duo.run(1, "systemctl", "stop", "far")


def test_a_unit_may_write_more_than_its_memory(duo):
    write = "ExecStart=dd if=/dev/zero of=/srv/large bs=1M count=200"
    write_unit(duo, "writer", "Type=oneshot", write, "MemoryMax=24M")
    duo.run(1, "systemctl", "start", "writer")


def test_a_units_start_leaves_a_containers_mounts_alone(duo):
    duo.run(1, "sh", "-ec", "mkdir /run/node/inner; /bin/mount -t tmpfs none /run/node/inner")
    write_unit(duo, "brief", "Type=oneshot", "ExecStart=true", "RuntimeDirectory=brief")
    duo.run(1, "systemctl", "start", "brief")
    assert "/inner " in duo.run(1, "cat", "/proc/mounts")
    duo.run(1, "/bin/umount", "/run/node/inner")


@pytest.mark.slow
def test_podman_runs_a_local_image(duo):
    install_packages(duo, "podman", "busybox-static", "nftables", "fuse-overlayfs", "aardvark-dns")
    duo.run(1, "sh", "-ec", "tar -cC /usr bin/busybox | podman import - tiny")
    look = "/bin/busybox", "cat", "/sys/fs/cgroup/memory.max", "/sys/class/net/eth0/operstate"
    for node in 1, 2, 1:
        assert duo.run(node, "podman", "run", "--rm", "-m32m", "tiny", *look) == f"{32 << 20}\nup\n"
    duo.run(2, "sh", "-ec", "podman run -dv v:/v --name nap tiny /bin/busybox sleep 1000; sync")
    assert "conmon" in duo.try_run(1, "cluster", "drain", "--check", "2").out
    duo.crash(2)
    duo.boot(2)
    duo.node(2).wait_until("test", "-s", "/run/node/podman.conf")
    duo.run(2, "sh", "-ec", "podman start nap; podman rm -ft0 nap")
    assert duo.run(2, "ls", "/var/lib/containers/node2/volumes") == "v\n"

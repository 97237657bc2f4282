# SPDX-License-Identifier: GPL-2.0-or-later
"""A node that leaves takes no more processes, and `ssi stop` says how the node has ended."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, run_in_ramdisk, started
from support.marks import slowly
from support.programs import start_with_passing_obstacle


@pytest.fixture(scope="module")
def pair(ssi: Ssi) -> Iterator[Cluster]:
    """Two nodes."""
    with started(ssi, 2) as cluster:
        yield cluster


@pytest.fixture
def duo(pair: Cluster) -> Cluster:
    """Both nodes are up."""
    pair.reset(1, 2)
    return pair


BEGINS = """
import ctypes, os, signal, threading, time
def stay():
    print(flush=True)
    time.sleep(1000)
"""
CLOSES = "files = [open(name) for name in ['/etc/passwd', '/dev/stdin'] * 400]; stay()"
"""The process is long in closing its descriptors of another node."""
THREAD = "threading.Thread(target=stay).start(); ctypes.CDLL(None).pthread_exit(0)"
FORKS = """
for number in signal.SIGTERM, signal.SIGHUP:
    signal.signal(number, signal.SIG_IGN)
print(flush=True)
while os.fork() == 0:
    time.sleep(0.002)
"""
"""Each process is soon replaced by its child."""


@contextlib.contextmanager
def pinned(cluster: Cluster, script: str) -> Iterator[None]:
    """Run a script on node 2, with descriptors of node 1."""
    with cluster.start(1, "onnode", "-p", "2", "python3", "-c", BEGINS + script) as process:
        assert process.stdout
        assert process.stdout.readline() == b"\n"
        yield
        process.kill()


@pytest.mark.parametrize(
    "script",
    [CLOSES, *slowly(THREAD, FORKS)],
    ids=["closes slowly", "has lost its first thread", "forks"],
)
def test_a_node_leaves_in_order_although_a_process(duo: Cluster, script: str) -> None:
    with pinned(duo, script):
        assert duo.ssi.json("stop", str(duo.number), "2")["killed"] == []
    assert "Power down" in (duo.logs / "node2.console").read_text(errors="replace")


RECEIVES = """
print(flush=True)
ctypes.CDLL(None).msgrcv({}, ctypes.create_string_buffer(16), 8, 0, 0)
"""
IO_PROXY = "for p in /proc/[0-9]*; do ! grep -qsx porter $p/comm || kill -{} ${{p#/proc/}}; done"


def test_a_node_leaves_in_order_although_the_home_of_a_queue_is_silent(duo: Cluster) -> None:
    queue = duo.run(1, "ipcmk", "-Q").split()[-1]
    with pinned(duo, RECEIVES.format(queue)):
        run_in_ramdisk(duo, 1, IO_PROXY.format("STOP"))
        try:
            stopped = duo.ssi.try_("stop", str(duo.number), "2", "-t", "120")
        finally:
            run_in_ramdisk(duo, 1, IO_PROXY.format("CONT"))
    assert stopped.status == 0, stopped


def test_a_node_that_leaves_takes_no_more_processes(duo: Cluster) -> None:
    pid = duo.run(1, "sh", "-c", "sleep 1000 <&- >&- 2>&- & echo $!").strip()
    with pinned(duo, "signal.signal(1, signal.SIG_IGN); signal.signal(15, signal.SIG_IGN); stay()"):
        duo.run(1, "clusternode_setstate", "2", "SHUTDOWN")
        refused = duo.try_run(1, "migrate", "2", pid)
        wait_until(lambda: set(duo.status()) == {1}, "node2 is off")
    assert refused.status == 1
    assert re.search("node2 (is not up|was lost)", refused.err)
    assert duo.run(1, "where_pid", pid) == "1\n"


def test_a_process_whose_obstacle_passes_is_moved_away(duo: Cluster) -> None:
    pid = start_with_passing_obstacle(duo, 2)
    duo.ssi("stop", str(duo.number), "2")
    assert duo.run(1, "where_pid", pid) == "1\n"
    duo.run(1, "kill", pid)


@pytest.mark.slow
def test_a_node_that_cannot_give_up_the_root_is_killed(duo: Cluster) -> None:
    holds = "cd /sysroot; setsid sleep 1000 <&- >&- 2>&- &"
    assert duo.try_run(2, "sh", "-c", holds, ramdisk=True).status == 0
    stopped = duo.ssi.try_("stop", "--json", str(duo.number), "2")
    assert (stopped.status, json.loads(stopped.out)["killed"]) == (1, [2])


LISTENS = """
import os, socket, time
server = socket.socket(socket.AF_UNIX)
server.bind("\\0stays")
server.listen()
if pid := os.fork():
    print(pid)
else:
    os.setsid()
    os.closerange(0, 3)
    time.sleep(1000)
"""


def test_a_stop_names_just_the_processes_that_it_ends(duo: Cluster) -> None:
    duo.run(2, "ipcrm", "-q", duo.run(1, "ipcmk", "-Q").split()[-1])  # starts the I/O proxy
    pid = int(duo.python(2, LISTENS))
    moves = duo.run(2, "sh", "-c", "sleep 1000 <&- >&- 2>&- & echo $!").strip()
    stopped = duo.ssi.try_("stop", "--json", str(duo.number), "2")
    [ended] = json.loads(stopped.out)["ended"]
    assert (stopped.status, ended["node"], ended["pid"]) == (0, 2, pid)
    assert "socket" in ended["reason"]
    assert stopped.err == (
        f"process {pid} (python3) is terminated by the shutdown of node2: {ended['reason']}\n"
    )
    duo.run(1, "kill", moves)

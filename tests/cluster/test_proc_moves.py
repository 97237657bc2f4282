# SPDX-License-Identifier: GPL-2.0-or-later
"""A moving process has its own entry in /proc at every moment, on every node."""

import contextlib
import json
import secrets

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import set_fault

OBSERVER = (TOP / "tests/programs/observer.py").read_text()
AS_NOBODY = "setpriv --reuid=nobody --regid=nogroup --clear-groups"


@contextlib.contextmanager
def sleeping(cluster, script, count):
    """Run a script of a normal user on node 1, until it has become `count` sleeps; yield PIDs."""
    word = str(10**6 + secrets.randbelow(10**6))
    start = f'cd /; setsid {AS_NOBODY} sh -c "$0" {word} </dev/null >/dev/null 2>&1 &'
    cluster.run(1, "sh", "-c", start, script)

    def find():
        pids = cluster.try_run(1, "pgrep", "-xf", f"sleep {word}").out.split()
        return len(pids) == count and pids

    pids = wait_until(find, "the processes sleep")
    try:
        yield pids
    finally:
        cluster.try_run(1, "kill", "-9", *pids)


@contextlib.contextmanager
def observed(cluster, pids):
    """Fail unless all nodes see the processes alike, and the same all the time."""
    stop = f"/tmp/stop-{secrets.token_hex(8)}"
    with contextlib.ExitStack() as stack:
        observers = [
            stack.enter_context(cluster.start(node, "python3", "-Sc", OBSERVER, stop, *pids))
            for node in (1, 2, 3)
        ]
        try:
            for observer in observers:
                observer.stdout.readline()
            yield
        finally:
            cluster.run(1, "touch", stop)
        results = [json.loads(observer.stdout.read()) for observer in observers]
    cmdline = cluster.run(1, "cat", f"/proc/{pids[0]}/cmdline")
    looks = "listed True", "owner 65534", "name (sleep)", "exe /usr/bin/sleep", "threads 1"
    wanted = {f"{pid} {look}" for pid in pids for look in (*looks, f"cmdline {cmdline}")}
    assert [set(seen) for seen in results] == [wanted] * 3


@pytest.mark.short
def test_a_process_is_seen_while_it_leaves_moves_on_and_comes_home(trio):
    with sleeping(trio, "exec sleep $0", 1) as pids, observed(trio, pids):
        for node in "231" * 3:
            trio.run(1, "migrate", node, pids[0])


def test_a_tree_is_seen_while_it_moves(trio):
    with sleeping(trio, "sleep $0 & sleep $0 & exec sleep $0", 3) as pids, observed(trio, pids):
        parent = min(pids, key=int)
        for node in "231" * 2:
            trio.run(1, "migrate", "--tree", node, parent)


@pytest.mark.parametrize("way", ["2", "21"])
def test_a_process_is_seen_while_its_move_fails(trio, way):
    with sleeping(trio, "exec sleep $0", 1) as pids, observed(trio, pids):
        for node in way[:-1]:
            trio.run(1, "migrate", node, pids[0])
        set_fault(trio, int(way[-1]), "arrival-restoring criu")
        assert trio.try_run(1, "migrate", way[-1], pids[0]).status

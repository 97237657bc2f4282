# SPDX-License-Identifier: GPL-2.0-or-later
"""A process tree that can leave a node can come back, with the descriptors that stayed there."""

from __future__ import annotations

import shlex

import pytest

from ssi.testing import wait_until
from support.jobs import AWAIT, Job
from support.relatives import spoil

FIFO = f"mkfifo fifo; cat fifo & (echo before; {AWAIT}; echo after) >fifo; wait"
# The child shares a pipe, a socket pair and a file position with an orphan that stays.
WITH_OUTSIDER = f"""
import os, socket
(reader, writer), (near, far) = os.pipe(), socket.socketpair()
log = os.open("log", os.O_RDWR | os.O_CREAT)
if not os.fork():
    if not os.fork():
        os.close(writer), near.close()
        os.write(log, os.read(reader, 9)), far.send(far.recv(9).upper()), os.read(reader, 1)
    os._exit(0)
os.wait(), os.close(reader), far.close()
os.system({AWAIT!r})
os.write(writer, b"pipe"), near.send(b"socket")
print(near.recv(9).decode(), os.lseek(log, 0, os.SEEK_CUR))
"""
# The child alone has more descriptors of the orphan's pipes than one packet to the launcher takes.
MANY = f"""
import os
pipes = [os.pipe() for _ in range(400)]
done, doing = os.pipe()
if not os.fork():
    if not os.fork():
        for reader, writer in pipes:
            os.close(writer)
        os.write(doing, b"%d" % sum(len(os.read(reader, 1)) for reader, _ in pipes))
    os._exit(0)
os.wait(), os.close(doing)
for reader, _ in pipes:
    os.close(reader)
os.system({AWAIT!r})
for _, writer in pipes:
    os.write(writer, b"x")
print(os.read(done, 9).decode())
"""
KINDS = {
    "many": (shlex.join(["python3", "-c", MANY]), "400\n"),
    "fifo": (FIFO, "before\nafter\n"),
    "outsider": (shlex.join(["python3", "-c", WITH_OUTSIDER]), "SOCKET 4\n"),
}


def move(job, *nodes):
    for node in nodes:
        job.run(1, f"migrate --tree {node} {job.pid}")
        assert job.run(1, f"where_pid {job.pid}") == f"{node}\n"


def fail_move(job, node):
    spoil(job.cluster, node, "pagemap-*.img")
    assert job.try_run(1, f"migrate --tree {node} {job.pid}").status == 1


@pytest.mark.parametrize(
    "kind", [pytest.param("fifo", marks=pytest.mark.short), "outsider", "many"]
)
def test_a_tree_comes_home(trio, kind):
    job = Job(trio, 2, *KINDS[kind])
    move(job, 3, 2, 3, 1, 2)
    job.finish(1)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("then", [(), (2,)], ids=["stays", "returns"])
def test_a_failed_return_loses_no_descriptor(trio, kind, then):
    job = Job(trio, 2, *KINDS[kind])
    move(job, 3)
    fail_move(job, 2)
    move(job, *then)
    job.finish(1)


@pytest.mark.parametrize(("fails", "then"), [(False, (3,)), (True, ()), (True, (3,))])
def test_a_tree_returns_to_another_node_than_its_home(trio, fails, then):
    script = f"touch ready; until [ -e open ]; do sleep 0.3; done; {FIFO}"
    job = Job(trio, 2, script, "before\nafter\n")
    move(job, 3)
    job.run(3, "rm ready; touch open")
    wait_until(lambda: "ready" in job.run(1, "ls"), "the FIFO is open")
    move(job, 1)
    if fails:
        fail_move(job, 3)
    move(job, *then)
    job.finish(1)


@pytest.mark.parametrize("fails", [False, True])
def test_an_orphan_that_stays_away_keeps_its_descriptor(trio, fails):
    orphan = "((touch forked; until [ -e go ]; do sleep 0.3; done; echo orphan) &)"
    writer = f"touch ready; until [ -e fork ]; do sleep 0.3; done; {orphan}; {AWAIT}"
    job = Job(trio, 2, f"mkfifo fifo; ({writer}) >fifo & cat fifo; wait", "orphan\n")
    move(job, 3)
    job.run(3, "touch fork")
    wait_until(lambda: "forked" in job.run(1, "ls"), "the orphan runs")
    if fails:
        fail_move(job, 2)
    move(job, 2)
    job.finish(1)


def test_a_stopped_process_takes_its_lock_along(trio):
    holder = (
        "exec 9>lock; flock 9; echo $$ >holder; kill -STOP $$; flock -n lock true || echo locked"
    )
    stops = 'until grep -qs "^State:.T" /proc/$!/status; do sleep 0.1; done'
    script = f"sh -c '{holder}' & {stops}; {AWAIT}; kill -CONT $!; wait"
    job = Job(trio, 2, script, "locked\n")
    move(job, 3, 2)
    job.finish(1)


def test_a_tree_comes_home_with_a_zombie_whose_ghost_is_not_reaped(trio):
    """The ghost of a stopped parent reaps nothing."""
    parent = "sleep 1000 & echo $! >child; kill -STOP $$; wait $!; echo $?"
    stops = 'until grep -qs "^State:.T" /proc/$!/status; do sleep 0.1; done'
    job = Job(trio, 2, f"sh -c '{parent}' 2>&- & {stops}; {AWAIT}; kill -CONT $!; wait", "137\n")
    move(job, 3)
    job.run(3, "kill -9 $(cat child)")
    look = "cat /run/ssi/proc/$(cat child)/status"
    wait_until(lambda: "State:\tZ" in job.run(2, look), "the ghost has ended")
    move(job, 2)
    job.finish(1)


WORKERS = f"""
import hashlib, os
memory = bytearray(os.urandom(40 << 20))
def fork_workers(count, then):
    for number in range(count):
        if not os.fork():
            memory[number << 20 : (number << 20) + 9000] = os.urandom(9000)
            digest = hashlib.sha1(memory).digest()
            then()
            os._exit(hashlib.sha1(memory).digest() != digest)
def work():
    os.write(started, b"."), os.read(go, 1)
def manage():
    fork_workers(6, work)
    assert not any(os.wait()[1] for _ in range(6))
(starts, started), (go, release) = os.pipe(), os.pipe()
fork_workers(2, manage)
for _ in range(12):
    os.read(starts, 1)
os.system({AWAIT!r})
os.write(release, bytes(12))
print(os.wait()[1], os.wait()[1])
"""


def test_forked_workers_need_their_shared_memory_once(trio):
    """Fifteen copies of the memory would fit no node."""
    job = Job(trio, 2, shlex.join(["python3", "-c", WORKERS]), "0 0\n")
    move(job, 3, 2)
    job.finish(1)

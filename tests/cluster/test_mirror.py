# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi start --disks 2`: the root on the own disks of nodes 1 and 2."""

from __future__ import annotations

import json
import os
import struct

import pytest

from ssi.host.disk import _data_runs
from ssi.testing import wait_until
from support.clusters import kill_daemon, run_in_ramdisk, started
from support.journal import check_records, start_writers, wait_for_records

BLOCK = 1 << 20

# A real-time process that watches /dev runs while the kernel is still adding the disk.
CONNECT_AND_OPEN = """
import contextlib, ctypes, os, sys, uuid
from pathlib import Path
sys.path.insert(0, "/usr/lib/ssi")
from ssi.node.services.mirror import nvme

IN_CREATE = 0x100
libc = ctypes.CDLL(None)
events = libc.inotify_init()
assert libc.inotify_add_watch(events, b"/dev", IN_CREATE) > 0

def connect(export, boot):
    while True:
        with contextlib.suppress(FileNotFoundError):
            return nvme.connect(export, boot, 10)
        os.read(events, 4096)

export, boot = nvme.Export("test", 1, 4420), str(uuid.uuid4())
nvme.serve(export, Path("/dev/md50"))
os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
for _ in range(5):
    connect(export, boot).open("rb").close()
    nvme.disconnect(nvme.list_connected()[export], dead=False)
"""


@pytest.fixture
def mirrored(ssi):
    with started(ssi, 3, "--disks", "2") as cluster:
        assert states(cluster) == ["leader", "whole"]
        yield cluster


def states(cluster):
    return [disk["state"] for disk in json.loads(cluster.run(3, "cluster", "disks", "--json"))]


def go_on(writers, *nodes):
    counts = {node: len(writer.records) for node, writer in writers.items()}
    wait_for_records(writers, more_than=counts, by=10, nodes=nodes)


def are_equal(cluster):
    """Compare the halves without md's superblocks."""
    state = cluster.logs.parent
    with (state / "root.img").open("rb") as one, (state / "half_2.img").open("rb") as two:
        size, fds = one.seek(0, os.SEEK_END) - BLOCK, (one.fileno(), two.fileno())
        runs = [run for fd in fds for run in _data_runs(fd, size)]
        places = {
            at for start, end in runs for at in range(start - start % BLOCK, min(end, size), BLOCK)
        }
        return all(os.pread(fds[0], BLOCK, at) == os.pread(fds[1], BLOCK, at) for at in places)


def count_lists(cluster, leader):
    """Return the numbers of the array's members, and of those with a bad block list."""
    script = "cd /sys/block/md50/md; for one in dev-*; do mdadm --examine /dev/${one#dev-}; done"
    said = run_in_ramdisk(cluster, leader, script).out
    return said.count("Array UUID"), said.count("Bad Block Log")


def spoil(half, sector):
    """Leave a block as md does after a failed write to a half with mdadm's default list."""
    with half.open("r+b") as file:
        fd, place = file.fileno(), file.seek(0, os.SEEK_END) - 8192
        block = bytearray(os.pread(fd, 4096, place))
        block[8] |= 8  # MD_FEATURE_BAD_BLOCKS
        struct.pack_into("<Hi", block, 186, 8, -8)  # the list's size and place
        struct.pack_into("<I", block, 216, 0)
        (roles,) = struct.unpack_from("<I", block, 220)
        total = sum(memoryview(block)[: 256 + 2 * roles].cast("I"))
        struct.pack_into("<I", block, 216, (total + (total >> 32)) & 0xFFFFFFFF)
        os.pwrite(fd, struct.pack("<Q", sector << 10 | 8).ljust(4096, b"\xff"), place - 4096)
        os.pwrite(fd, block, place)
        os.pwrite(fd, b"old" * 1000, sector * 512)


@pytest.mark.short
def test_each_half_dies_in_turn_and_no_record_is_lost(mirrored):
    assert count_lists(mirrored, 1) == (2, 0)
    writers = start_writers(mirrored, (1, 2, 3))
    go_on(writers)
    mirrored.crash(1)
    go_on(writers, 2, 3)
    assert states(mirrored) == ["missing", "leader"]
    mirrored.boot(1)
    wait_until(lambda: states(mirrored) == ["whole", "leader"], "node1's half has caught up")
    mirrored.crash(2)
    go_on(writers, 3)
    assert not check_records(mirrored, writers, reader=1)


def test_a_disk_can_be_opened_as_soon_as_it_is_connected(mirrored):
    done = mirrored.try_run(1, "python3", "-c", CONNECT_AND_OPEN, ramdisk=True)
    assert done.status == 0, done.err


@pytest.mark.slow
def test_a_half_with_bad_blocks_is_whole_only_after_a_copy(ssi):
    def is_whole():
        return "whole" in pair.run(1, "cluster", "disks")

    with started(ssi, 2, "--disks", "2") as pair:
        half = pair.logs.parent / "half_2.img"
        pair.crash(2)
        wait_until(lambda: not is_whole(), "node2's half is missing")
        spoil(half, 8)  # gfs2 leaves the first 64 KiB alone
        pair.boot(2)
        wait_until(is_whole, "node2's half has caught up", timeout=500)
        with half.open("rb") as file:
            assert b"old" not in file.read(8192)
        assert count_lists(pair, 1) == (2, 0)


@pytest.mark.slow
def test_the_halves_are_equal_after_splits_and_a_killed_daemon(mirrored):
    writers = start_writers(mirrored, (1, 2, 3))
    go_on(writers)
    for victim, others in (2, (1, 3)), (1, (2, 3)):
        mirrored.ssi(
            "net", "-c", str(mirrored.number), "partition", str(victim), "{},{}".format(*others)
        )
        wait_until(lambda: len(mirrored.status()) == 2, "the lone node is fenced")
        go_on(writers, 3)
        kill_daemon(mirrored, others[0])
        mirrored.reset(1, 2, 3)
        wait_until(lambda: "whole" in states(mirrored), "the half has caught up")
    assert not check_records(mirrored, writers, reader=1)
    mirrored.run(3, "onall", "sync")
    wait_until(lambda: are_equal(mirrored), "no block differs")


@pytest.mark.slow
def test_a_reboot_and_a_stop_keep_the_newer_half(mirrored):
    ssi, number = mirrored.ssi, str(mirrored.number)
    before = mirrored.status()[3]["pid"]
    mirrored.try_run(3, "sh", "-c", "echo one >kept; reboot")
    wait_until(lambda: mirrored.status().get(3, {}).get("pid", before) != before, "a new boot")
    wait_until(
        lambda: [n["state"] for n in mirrored.status().values()] == ["ready"] * 3, "all are up"
    )
    assert sorted(states(mirrored)) == ["leader", "whole"]
    assert ssi.json("stop", number, "1")["killed"] == []
    mirrored.run(3, "sh", "-c", "echo two >>kept")
    assert ssi.json("stop", number)["killed"] == []
    ssi("start", "1", "-c", number, *ssi.images.options)
    assert mirrored.run(1, "cat", "kept") == "one\ntwo\n"


@pytest.mark.slow
def test_the_cluster_ends_with_its_last_half(mirrored):
    mirrored.crash(1, 2)
    wait_until(lambda: not mirrored.status(), "node3 has switched off")
    assert "no node with an up-to-date mirror disk" in mirrored.ssi("ls")

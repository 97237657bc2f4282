# SPDX-License-Identifier: GPL-2.0-or-later
"""Fencing through sbd, on a loop device. No test starts `sbd watch`, which resets a host."""

from __future__ import annotations

import asyncio
import dataclasses
import subprocess
import time

import pytest

from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.node.fencing import agents, fences
from ssi.node.fencing.arbitration import Arbitration, DaemonReport, Rank
from support.tree import find_tool

WAIT_S = 2


def run(*argv):
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout


@pytest.fixture
def disk(tmp_path, monkeypatch):
    find_tool("sbd", "sbd")
    monkeypatch.setenv("SBD_MOVE_TO_ROOT_CGROUP", "no")
    monkeypatch.setattr(fences, "SOCKET", str(tmp_path / "fence"))
    (tmp_path / "disk").write_bytes(bytes(1 << 20))
    try:
        device = run("losetup", "--find", "--show", tmp_path / "disk").strip()
    except OSError, subprocess.CalledProcessError:
        pytest.skip("sbd needs a block device, and this host gives no loop device")
    try:
        run("sbd", "-d", device, "-1", "1", "-2", "0", "-4", str(WAIT_S), "create")
        for name in "node1", "node2":
            run("sbd", "-d", device, "allocate", name)
        yield device
    finally:
        run("blockdev", "--setrw", device)
        run("losetup", "--detach", device)


def read_messages(disk):
    return [line.split()[2] for line in run("sbd", "-d", disk, "list").splitlines()]


def test_the_wait_for_a_death_begins_when_the_message_is_on_the_disk(disk):
    async def fence():
        run("blockdev", "--setro", disk)
        fenced = asyncio.create_task(agents.fence(2, None, disk))
        await asyncio.wait([fenced], timeout=2 * WAIT_S)
        assert read_messages(disk) == ["clear", "clear"]
        assert not fenced.done()
        mended_s = time.monotonic()
        run("blockdev", "--setrw", disk)
        await asyncio.wait_for(fenced, 60)
        assert time.monotonic() >= mended_s + WAIT_S

    asyncio.run(fence())
    assert read_messages(disk) == ["clear", "off"]


def test_the_disk_names_the_time_of_the_watchdog(disk):
    assert asyncio.run(agents.read_timeout(disk, "watchdog")) == 1


def split(node, turn_s):
    """Return the council of one of two voters, which has just lost the other voter."""
    one, two = (
        DaemonReport(n, f"boot{n}", rank=Rank.VOTER, ring=frozenset({1, 2})) for n in (1, 2)
    )
    own, other = (one, two) if node == 1 else (two, one)
    arbitration = Arbitration(dataclasses.replace(own, ring=frozenset({node})), turn_s)
    arbitration.on_report(other, time.monotonic())
    arbitration.suspect(other.node, time.monotonic())
    return arbitration


async def guard(arbitration, disk):
    """Return the error that ends a daemon's fencing, or None after a confirmed death."""
    changes = Changes()
    running = asyncio.create_task(fences.Fencing(arbitration, changes, disk).run())
    async with asyncio.timeout(60):
        while not running.done() and not arbitration.own.deaths:
            changes.notify()
            await asyncio.sleep(0.1)
    running.cancel()
    await asyncio.wait([running])
    return None if running.cancelled() else running.exception()


def is_fenced(error):
    return error is not None and error.subgroup(SsiError) and "fenced this node" in repr(error)


def test_the_loser_of_a_split_ends_before_its_turn(disk):
    async def both():
        return await asyncio.gather(guard(split(1, 3600), disk), guard(split(2, 3600), disk))

    winner, loser = asyncio.run(both())
    assert winner is None
    assert is_fenced(loser)
    assert read_messages(disk) == ["clear", "off"]


def test_a_fenced_node_that_still_runs_fences_no_node(disk):
    run("sbd", "-d", disk, "message", "node1", "off")
    assert is_fenced(asyncio.run(guard(split(1, 0), disk)))
    assert read_messages(disk) == ["off", "clear"]

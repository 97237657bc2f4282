# SPDX-License-Identifier: GPL-2.0-or-later
"""A node with many processes, or with little CPU time, still gets its scan done."""

import asyncio
import subprocess
import time
from unittest.mock import AsyncMock

import pytest

from ssi.node.services.procfs import own, reading
from ssi.node.services.procfs.movers import Movers
from ssi.node.services.procfs.rows import ListRows
from support.procfs import make_locator


@pytest.fixture
def children():
    started = [subprocess.Popen(["cat"], stdin=subprocess.PIPE) for _ in range(6)]
    yield started
    for child in started:
        child.communicate()


def test_a_scan_that_outlasts_the_timeout_keeps_its_work(monkeypatch, caplog, children):
    def read_slowly(_):
        time.sleep(own.SLOW_S / 8)
        return b"words"

    monkeypatch.setattr(own, "RANGE", 0)
    monkeypatch.setattr(own, "list_pids", lambda: [child.pid for child in children])
    monkeypatch.setattr(reading, "_read_some", read_slowly)
    locator = make_locator()
    asked, call = own.OwnProcesses(locator, Movers(locator)), AsyncMock()
    report = asyncio.run(asked.answer(ListRows("", 0, 0), call))
    asked._rest()
    assert report.rows[-1].memory.cmdline == b"words"
    assert call.send.await_count, "the reader hears that the node is at work"
    assert not caplog.messages

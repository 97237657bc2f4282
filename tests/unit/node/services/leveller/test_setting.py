# SPDX-License-Identifier: GPL-2.0-or-later
"""Whether the leveller works, on which nodes, and for which processes."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from ssi.node.services.leveller.setting import (
    ALL,
    EVERYTHING,
    Setting,
    change_setting,
    name_node,
    parse_setting,
)


def test_by_default_it_is_on_for_those_who_want_it() -> None:
    setting = Setting({})
    assert setting.is_on
    assert setting.includes(5)
    assert not setting.takes_everything


def test_switches() -> None:
    assert not Setting({ALL: "off"}).includes(1)
    assert Setting({EVERYTHING: "on"}).takes_everything
    one = Setting({name_node(2): "off"})
    assert (one.includes(1), one.includes(2)) == (True, False)


def test_reads_what_was_kept() -> None:
    text = "loadlevel/all=off\nloadlevel/node3=on\nother=on\nloadlevel/everything=maybe\nx\n"
    assert parse_setting(text) == {ALL: "off", name_node(3): "on"}


def test_two_daemons_with_one_pid_write_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    both = threading.Barrier(2, timeout=10)

    def write(path: Path, data: bytes) -> None:
        path.write_bytes(data)
        both.wait()

    cluster = AsyncMock()
    cluster.commit.return_value.registers.values = {ALL: "off"}

    async def change_twice() -> None:
        await asyncio.gather(*(change_setting(cluster, ALL, "off") for _ in range(2)))

    monkeypatch.setattr("ssi.node.services.leveller.setting.FILE", tmp_path / "loadlevel")
    monkeypatch.setattr("ssi.node.services.leveller.setting.write_bytes", write)
    asyncio.run(change_twice())
    assert [path.read_text() for path in tmp_path.iterdir()] == ["loadlevel/all=off\n"]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Files of /proc that are read piece by piece."""

from __future__ import annotations

import asyncio
import itertools
import struct
import time

import pytest

from ssi.node.base.fuse import FuseRequest, Op
from ssi.node.base.fusechannel import Readings


def reading(reader: int, offset: int, size: int) -> FuseRequest:
    return FuseRequest(
        8, Op.READ, 70000, 0, reader, struct.pack("=QQIIQII", 0, offset, size, 0, 0, 0, 0)
    )


def test_each_reader_finds_one_moment() -> None:
    versions = itertools.count(98)

    async def find() -> bytes:
        # Each time longer than before.
        return b"x" * next(versions) + b"\n"

    async def main() -> None:
        readings = Readings()
        assert await readings.read(reading(1, 0, 99), find) == b"x" * 98 + b"\n"
        assert await readings.read(reading(2, 0, 50), find) == b"x" * 50
        # Some programs look for the end twice.
        assert await readings.read(reading(1, 99, 99), find) == b""
        assert await readings.read(reading(1, 99, 99), find) == b""
        assert await readings.read(reading(2, 50, 50), find) == b"x" * 49 + b"\n"
        assert await readings.read(reading(2, 100, 50), find) == b""
        assert len(await readings.read(reading(1, 0, 200), find)) == 101

    asyncio.run(main())


def test_a_reader_who_begins_in_the_middle_finds_it(monkeypatch: pytest.MonkeyPatch) -> None:
    # A node that has just been booted.
    monkeypatch.setattr(time, "monotonic", lambda: 1.0)

    async def find() -> bytes:
        return b"0123456789"

    assert asyncio.run(Readings().read(reading(1, 4, 3), find)) == b"456"

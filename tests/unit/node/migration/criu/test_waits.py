# SPDX-License-Identifier: GPL-2.0-or-later
"""A process that is moved waits for as long as it would have waited."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from ssi.node.migration.criu import waits
from ssi.node.migration.criu.clocks import ClockReadings

HOUR = 3600 * 10**9


def read(directory: Path) -> list[tuple[int, int]]:
    lines = (directory / waits.NAME).read_text().splitlines()
    return [(int(line.split()[0]), int(line.split()[1])) for line in lines]


def test_the_end_is_the_same_on_another_node(tmp_path: Path) -> None:
    now = time.time_ns()
    (tmp_path / waits.NAME).write_text(f"7 {now + HOUR} hrtimer_nanosleep\n8 -1 do_wait\n")
    waits.leave(tmp_path, ClockReadings(50 * HOUR, 0, 0))
    [(thread, end), other] = read(tmp_path)
    assert thread == 7
    assert 50 * HOUR <= end <= 51 * HOUR
    assert other == (8, -1)
    # The move takes a quarter of an hour.
    waits.arrive(tmp_path, ClockReadings(50 * HOUR + HOUR // 4, 0, 0))
    [(_, end), other] = read(tmp_path)
    assert end - time.time_ns() == pytest.approx(HOUR * 3 // 4, abs=10**9)
    assert other == (8, -1)


def test_who_waits_for_nothing(tmp_path: Path) -> None:
    waits.leave(tmp_path, ClockReadings(0, 0, 0))
    assert not list(tmp_path.iterdir())

# SPDX-License-Identifier: GPL-2.0-or-later
"""Each option has its own units and limits."""

import pytest

from ssi.common.durations import parse_duration_us


@pytest.mark.parametrize(("text", "time_us"), [("0", 0), ("50", 50_000), ("-1.5s", -1_500_000)])
def test_a_duration(text, time_us):
    assert parse_duration_us(text, ("ms", "s"), bare="ms", digits=(2, 1), signed=True) == time_us


@pytest.mark.parametrize("text", ["", "5", "5h", "+5s", "100s", "1.25s", "1.s", "³s", "5s\n"])
def test_no_duration(text):
    assert parse_duration_us(text, ("ms", "s"), digits=(2, 1)) is None

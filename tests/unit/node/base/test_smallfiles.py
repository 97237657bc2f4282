# SPDX-License-Identifier: GPL-2.0-or-later
"""Small files are read whole; the last line that was kept counts, whatever was there before."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssi.node.base.smallfiles import forget_file, read_line, read_record, write_line


def test_the_last_line_counts(tmp_path: Path) -> None:
    path = tmp_path / "kept"
    for length in (10, 100, 10_000, 20, 5000, 1):
        write_line(path, b"x" * length + b"\n")
        assert read_line(path) == "x" * length
    for _ in range(2):
        forget_file(str(path))
        assert not path.exists()


@pytest.mark.parametrize("size", [0, 10, 2**16, 2**16 + 1, 700_000])
def test_a_record_is_read_whole(tmp_path, size):
    (tmp_path / "status").write_text("x" * size)
    assert len(read_record(tmp_path / "status")) == size

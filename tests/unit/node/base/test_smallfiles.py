# SPDX-License-Identifier: GPL-2.0-or-later
"""State for the next daemon: the last line that was kept, whatever was there before."""

from __future__ import annotations

from pathlib import Path

from ssi.node.base.smallfiles import forget_file, read_line, write_line


def test_the_last_line_counts(tmp_path: Path) -> None:
    path = tmp_path / "kept"
    for length in (10, 100, 10_000, 20, 5000, 1):
        write_line(path, b"x" * length + b"\n")
        assert read_line(path) == "x" * length
    for _ in range(2):
        forget_file(str(path))
        assert not path.exists()

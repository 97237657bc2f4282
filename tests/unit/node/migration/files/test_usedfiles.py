# SPDX-License-Identifier: GPL-2.0-or-later
"""Files that a process has, by the names that they have now."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.files import links
from ssi.node.migration.files.usedfiles import UsedFiles
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy
from support.children import standing
from support.rights import needs


@needs("/proc/PID/map_files")
def test_a_file_that_has_another_name(tmp_path: Path) -> None:
    first, second, away = tmp_path / "first", tmp_path / "second", tmp_path / "away"
    first.touch()
    with first.open("rb") as file, standing(file) as process:
        second.hardlink_to(first)
        first.unlink()
        found = UsedFiles.read(process.pid).descriptors[0]
        assert found
        assert found.path == str(second)
        assert list(links.find_obstacles(process.pid, ProcessSet(process.pid))) == []
        away.mkdir()
        second.rename(away / "second")
        words = f"its open file {first} now has a name only in another directory"
        found = links.find_obstacles(process.pid, ProcessSet(process.pid))
        assert list(found) == [Obstacle(words, Remedy.AWAIT_CLOSE)]
        with pytest.raises(CannotMove, match=words):
            UsedFiles.read(process.pid)

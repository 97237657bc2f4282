# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds run in a directory whose path make and apt accept, wherever the cache is."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from ssi.host.build.options import Report
from ssi.host.build.plan import Artifact, ensure, explain_stale


@pytest.mark.parametrize("name", ["Ann Example", "a,b", "a:b", "a#b", "link"])
def test_a_cache_with_an_odd_path(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def build(work: Path, _: Report) -> Path:
        (work / "made").write_text(os.fspath(work.resolve()))
        (work / "made").chmod(0o755)
        return work / "made"

    # /dev/shm is another file system than any directory for builds.
    with tempfile.TemporaryDirectory(dir="/dev/shm") as top:
        Path(top, "b c").mkdir()
        Path(top, "link").symlink_to("b c")
        monkeypatch.setenv("XDG_CACHE_HOME", f"{top}/{name}")
        artifact = Artifact("thing", "thing", {}, build)
        try:
            built = ensure(artifact, Report())
        finally:
            shutil.rmtree(artifact.work.parent)
        assert built.is_relative_to(top)
        assert built.stat().st_mode & 0o111
        assert not set(built.read_text()) & set(" ,:#")
        assert explain_stale(artifact) is None

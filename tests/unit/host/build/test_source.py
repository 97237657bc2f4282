# SPDX-License-Identifier: GPL-2.0-or-later
"""Which kernel sources are taken, and our patches."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssi.common.errors import BuildError, UsageError
from ssi.host.build.patches import PATCHES, read_kernel_version, read_patches
from ssi.host.build.remembered import MACHINE, VIRTUAL, recall_source, remember_source
from ssi.host.build.series import (
    Release,
    Series,
    explain_untested,
    parse_series,
    read_series,
    sort_by_distance,
)
from ssi.host.build.source import source_inputs, update_tree


def test_the_nearest_version_comes_first():
    series = Series("7.2", (Release("7.3.8-1", "", {}),), (), {})
    order = [
        "7.3.8-2",
        "7.3.9-1",
        "7.3.7-1",
        "7.3.12-1",
        "7.2.13-1",
        "7.2.6-1",
        "7.4-1",
        "7.4.3-1",
        "7.10.1-1",
    ]
    assert sort_by_distance(["6.12.1-1", "7.5~rc1-1", *reversed(order)], series) == order


def test_another_upstream_version_of_a_program_gets_a_warning():
    assert not explain_untested("gfs2-utils", f"{read_series().programs['gfs2-utils']}-7+deb13u9")
    assert "untested" in explain_untested("gfs2-utils", "99.0-1")


def test_a_remembered_tarball_outlives_its_file(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    (tarball := tmp_path / "linux.tar.xz").write_text("sources")
    inputs = source_inputs(tarball)
    remember_source(VIRTUAL, tarball)
    assert (recall_source(VIRTUAL), recall_source(MACHINE)) == (tarball, None)
    tarball.unlink()
    assert source_inputs(recall_source(VIRTUAL)) == inputs
    remember_source(VIRTUAL, tmp_path / "deleted tree")
    with pytest.raises(BuildError, match="no longer exists"):
        recall_source(VIRTUAL)
    remember_source(VIRTUAL, None)
    assert recall_source(VIRTUAL) is None


def test_an_updated_tree_loses_old_sources_and_keeps_its_objects(tmp_path):
    tree, fresh = tmp_path / "tree", tmp_path / "fresh"
    for name in "old.h", "new.h":
        fresh.mkdir()
        (fresh / name).touch()
        update_tree(tree, fresh)
        (tree / name).with_suffix(".o").touch()
    assert {path.name for path in tree.iterdir()} == {"new.h", "old.o", "new.o"}


def test_our_files_are_whole() -> None:
    assert read_series().tested[0].sha256.keys() == {"linux-source", "linux-config"}
    listed = read_patches()
    assert sorted(listed) == sorted(PATCHES.rglob("*.patch"))
    for patch in listed:
        reason = patch.read_text().partition("\n---\n")[0]
        assert len(reason.splitlines()) > 3, f"{patch.name} does not say why"


def test_unknown_key() -> None:
    with pytest.raises(UsageError, match="wanted"):
        parse_series('oldest = "6.13"\ntested = []\nsuites = []\nwanted = 1\n')


def test_a_tree_counts_by_its_files_times(tmp_path: Path) -> None:
    (tmp_path / "Makefile").write_text("VERSION = 7\nPATCHLEVEL = 2\nSUBLEVEL = 13\n")
    assert read_kernel_version(tmp_path) == "7.2.13"
    before = source_inputs(tmp_path)
    assert source_inputs(tmp_path) == before
    (tmp_path / "new.c").touch()
    assert source_inputs(tmp_path)["source"] != before["source"]


def test_no_such_source(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no such"):
        source_inputs(tmp_path / "missing.tar.xz")

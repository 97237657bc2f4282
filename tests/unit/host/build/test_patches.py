# SPDX-License-Identifier: GPL-2.0-or-later
"""The kernel's patches, against the newest sources that Debian's mirror has."""

from __future__ import annotations

import dataclasses
import subprocess
import tempfile
from pathlib import Path

import pytest

from ssi.host.build import source
from ssi.host.build.options import Report
from ssi.host.paths import TOP

MAILS = sorted(source.PATCHES.glob("upstream/*.patch"))


def test_the_page_explains_each_patch() -> None:
    page = (TOP / "docs/internals/kernel.md").read_text()
    assert not [patch for patch in source.read_patches() if f"`{patch.stem}`" not in page]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_patches_fit_the_newest_series_and_checkpatch_accepts_the_mails() -> None:
    newest = dataclasses.replace(source.Series.from_toml(source.SERIES.read_text()), tested=())
    assert source.read_patches()[: len(MAILS)] == sorted(MAILS, key=source.read_patches().index)
    with tempfile.TemporaryDirectory() as name:
        tarball = source.fetch_tarball(newest, Path(name), Report())
        tree = source.prepare_tree(Path(name), tarball, Report())
        argv = ["scripts/checkpatch.pl", "--strict", "--no-signoff", *map(str, MAILS)]
        said = subprocess.run(argv, cwd=tree, capture_output=True, text=True, check=False).stdout
    assert said.count("is ready for submission") == len(MAILS), said

# SPDX-License-Identifier: GPL-2.0-or-later
"""The kernel's patches, against each usable version that Debian's mirror has."""

from __future__ import annotations

import re
import subprocess

import pytest

from ssi.host.build.apt import Apt
from ssi.host.build.mirrors import find_mirror
from ssi.host.build.options import Report
from ssi.host.build.patches import PATCHES, apply_patches, read_patches
from ssi.host.build.plan import remove
from ssi.host.build.releases import SOURCE, offer_packages
from ssi.host.build.series import parse_version, read_series, sort_by_distance
from ssi.host.build.source import unpack_source
from ssi.host.paths import TOP
from support.reports import Notes

MAILS = sorted(PATCHES.glob("upstream/*.patch"))


def test_the_page_explains_each_patch() -> None:
    page = (TOP / "docs/internals/kernel.md").read_text()
    assert not [patch for patch in read_patches() if f"`{patch.stem}`" not in page]


def test_each_hunk_has_context():
    for patch in read_patches():
        for start, lines in re.findall(r"(?ms)^@@ -(\d+)(.*?)(?=^@@|^--|\Z)", patch.read_text()):
            is_whole_file = start == "0" or " +0,0 @@" in lines
            assert is_whole_file or lines.count("\n ") >= 2, f"{patch.name}: line {start}"


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_the_patches_fit_each_release_of_our_series(tmp_path):
    series = read_series()
    major, minor, _ = parse_version(series.tested[0].version)
    apt = Apt(tmp_path / "apt", find_mirror())
    apt.update(series.suites, Report())
    offered = {one.version: one for one in apt.search(f"{SOURCE}-{major}.{minor}")}
    if not offered:
        pytest.skip("the mirror no longer has our series")
    for version in sort_by_distance(offered, series):
        unpack_source(deb := apt.download(offered[version], tmp_path), tmp_path / "tree")
        apply_patches(tmp_path / "tree", Report(), is_tested=True)
        remove(tmp_path / "tree")
        remove(deb)


@pytest.fixture(scope="module")
def unpatched(tmp_path_factory):
    tree = tmp_path_factory.mktemp("linux") / "tree"
    unpack_source(next(offer_packages(SOURCE, Report())).path, tree)
    yield tree
    remove(tree)


@pytest.mark.slow
@pytest.mark.parametrize("left_out", read_patches("speed"), ids=lambda path: path.stem)
def test_no_needed_patch_builds_on_one_for_speed(unpatched, left_out, tmp_path, monkeypatch):
    others = [patch for patch in read_patches() if patch != left_out]
    names = {name for one in others for name in re.findall(r"(?m)^--- a/(\S+)", one.read_text())}
    files = [name for name in {"Makefile", *names} if (unpatched / name).exists()]
    subprocess.run(["cp", "--parents", *files, tmp_path], cwd=unpatched, check=True)
    monkeypatch.setattr(
        "ssi.host.build.patches.read_patches",
        lambda *which: read_patches(*which) if which else others,
    )
    notes = Notes()
    apply_patches(tmp_path, notes, is_tested=False)
    assert len(notes.lines) == (left_out.stem == "uml-fault-ahead"), (
        "only uml-handover needs another"
    )


@pytest.mark.slow
def test_checkpatch_accepts_the_mails(unpatched):
    assert read_patches()[: len(MAILS)] == sorted(MAILS, key=read_patches().index)
    argv = ["scripts/checkpatch.pl", "--strict", "--no-signoff", *map(str, MAILS)]
    said = subprocess.run(argv, cwd=unpatched, capture_output=True, text=True, check=False).stdout
    assert said.count("is ready for submission") == len(MAILS), said

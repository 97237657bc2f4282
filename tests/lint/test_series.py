# SPDX-License-Identifier: GPL-2.0-or-later
"""Each patch of the patched programs says why it exists, and whether it suits upstream."""

from __future__ import annotations

import re

import pytest

from ssi.host.build.patched import NAMES, PROGRAMS, read_program
from ssi.host.build.patches import read_patches

HEAD = re.compile(r".+\n\n(?!Upstream:)(.+\n)+(\n(.+\n)+)*?\nUpstream: \S.*\n(.+\n)*?---\n")
"""A subject, at least one paragraph with the reason, and a last one that begins with Upstream."""


def test_the_build_knows_each_directory() -> None:
    assert {path.name for path in PROGRAMS.iterdir() if path.is_dir()} == {*NAMES}


@pytest.mark.parametrize("name", NAMES)
def test_the_series_lists_each_patch_once(name: str) -> None:
    patches = read_program(name).patches
    assert sorted(read_patches(directory=patches)) == sorted(patches.rglob("*.patch"))


@pytest.mark.parametrize("name", NAMES)
def test_each_patch_has_its_reason_and_its_upstream_status(name: str) -> None:
    patches = read_patches(directory=read_program(name).patches)
    assert not [patch.name for patch in patches if not HEAD.match(patch.read_text())]

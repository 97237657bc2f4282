# SPDX-License-Identifier: GPL-2.0-or-later
"""Each source file names its licence."""

from __future__ import annotations

from pathlib import Path

from ssi.host.paths import TOP
from support.tree import list_files, list_scripts

LESSER = {
    "native/libssi/libssi.c",
    "native/libssi/ssi.h",
    "native/lib/local.c",
    "native/lib/local.h",
    "src/ssi/__init__.py",
    "src/ssi/api.py",
    "src/ssi/common/__init__.py",
    "src/ssi/common/errors.py",
    "src/ssi/common/frames.py",
    "native/lib/portable.h",
}
"""libssi and ssi.api, with all that they include, link or import."""


def list_sources() -> set[Path]:
    sources = {path for path in list_files() if path.suffix in {".py", ".c", ".h", ".js"}}
    return sources | set(list_scripts("sh", "bash", "python3"))


def tag_of(path: Path) -> str:
    name = "LGPL-2.1" if str(path.relative_to(TOP)) in LESSER else "GPL-2.0"
    return f"SPDX-License-Identifier: {name}-or-later"


def test_sources_begin_with_their_licence() -> None:
    assert not [path for path in list_sources() if tag_of(path) not in path.read_text()[:120]]

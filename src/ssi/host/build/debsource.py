# SPDX-License-Identifier: GPL-2.0-or-later
"""Unpacks a Debian source package without dpkg-source, which describes the format "3.0 (quilt)"."""

from __future__ import annotations

import re
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.host.build.patches import apply_patch, read_patches
from ssi.host.build.plan import remove
from ssi.host.build.source import unpack_source

FORMAT = "3.0 (quilt)"


def _read_field(dsc: Path, name: str) -> str:
    """Return a field with its continuation lines."""
    if found := re.search(rf"(?m)^{name}:(.*(?:\n .*)*)", dsc.read_text(errors="replace")):
        return found[1].strip()
    raise BuildError(f"{dsc} is not a Debian source package: it has no field {name}")


def read_version(dsc: Path) -> str:
    """Return the package's version, with Debian's revision."""
    return _read_field(dsc, "Version")


def strip_revision(version: str) -> str:
    """Return the upstream part of a package's version."""
    return version.rpartition("-")[0].rpartition(":")[2]


def unpack_source_package(dsc: Path, target: Path) -> None:
    """Make `target` the source tree with Debian's patches; the archives are next to `dsc`."""
    names = _read_field(dsc, "Files").split()[2::3]
    archives = [name for name in names if re.search(r"\.tar\.\w+$", name)]
    if _read_field(dsc, "Format") != FORMAT or len(archives) != 2:
        raise BuildError(f"{dsc.name} is not in the format {FORMAT} with one upstream archive")
    debian, upstream = sorted(archives, key=lambda name: ".orig." in name)
    unpack_source(dsc.with_name(upstream), target)
    remove(target / "debian")
    unpack_source(dsc.with_name(debian), target / "debian")
    if (target / "debian/patches/series").exists():
        for patch in read_patches(directory=target / "debian/patches"):
            apply_patch(patch, target, dsc.name, fuzz=0)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Lists the programs of others that ssi patches, with their versions."""

from __future__ import annotations

from ssi.common.wire import Value
from ssi.host.build.patched import NAMES, read_program
from ssi.host.build.patches import read_patches
from ssi.host.build.series import read_series


class PatchedComponent(Value):
    """A source package of Debian, the version that our patches are for, and their number."""

    name: str
    version: str
    patches: int


def list_patched() -> list[PatchedComponent]:
    """Return the kernel and the patched programs; raises UsageError."""
    linux = read_series().tested[0].version.partition("-")[0]
    programs = (
        PatchedComponent(one.name, one.version, len(read_patches(directory=one.patches)))
        for one in map(read_program, NAMES)
    )
    return [PatchedComponent("linux", linux, len(read_patches())), *programs]


def render_versions(own: str) -> str:
    """Return the text of `ssi --version` for the version `own`."""
    patched = (f"{one.name} {one.version} with {one.patches} patches" for one in list_patched())
    return "\n".join([f"ssi {own}", *patched])

# SPDX-License-Identifier: GPL-2.0-or-later
"""Artifacts that a wheel or a Debian package brings along, so that its user needs no compiler."""

from __future__ import annotations

import shutil
from pathlib import Path

from ssi.host.build.digest import digest_file
from ssi.host.build.options import Report
from ssi.host.build.plan import Artifact
from ssi.host.paths import SHIPPED


def shipped_artifact(name: str, file: str) -> Artifact:
    """Return the artifact that is a copy of the package's file."""
    source = SHIPPED / Path(file).name

    def build(work: Path, _: Report) -> Path:
        return Path(shutil.copy(source, work))

    return Artifact(name, file, {"the package's file": digest_file(source)}, build)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The built files that a package brings along, so that its user needs no compiler.

The cache records such a file with the digests of its sources. So a copy of ssi that has only those
sources, as from a git URL, takes the file for its own.
"""

from __future__ import annotations

import dataclasses
import shutil
from pathlib import Path

from ssi.host.build.options import Report
from ssi.host.build.plan import Artifact, read_record, remove, staged
from ssi.host.paths import SHIPPED
from ssi.host.uml.backtrace import name_symbols

PACKAGE = "the package's file"


def _read_digest(name: str) -> str:
    """Return the digest that `make package` has noted: each start would read the large file."""
    return (SHIPPED / f"{name}.digest").read_text()


def is_unpacked(path: Path) -> bool:
    """Return whether `path` in the cache is this package's file."""
    record = read_record(path)
    return record is not None and record[1] == _read_digest(path.name)


def prefer_shipped(artifact: Artifact, *, force: bool) -> Artifact:
    """Return the package's file in place of `artifact`, if this copy or the cache has that file."""
    sources = {name: digest for name, digest in artifact.inputs.items() if name != "compiler"}
    source = SHIPPED / artifact.path.name
    if not SHIPPED.exists():
        before, _ = read_record(artifact.path) or ({}, "")
        if (
            force
            or not artifact.path.exists()
            or before != {**sources, PACKAGE: before.get(PACKAGE)}
        ):
            return artifact
        return dataclasses.replace(artifact, inputs=before, needs=())

    def build(work: Path, _: Report) -> Path:
        symbols = name_symbols(artifact.path)
        remove(symbols)
        if (packed := Path(f"{name_symbols(source)}.zst")).exists():
            import zstandard  # noqa: PLC0415 - only the first start needs it

            symbols.parent.mkdir(parents=True, exist_ok=True)
            with staged(symbols) as partial, packed.open("rb") as old, partial.open("wb") as new:
                zstandard.ZstdDecompressor().copy_stream(old, new)
        return Path(shutil.copy(source, work))

    inputs = {PACKAGE: _read_digest(source.name), **sources}
    return Artifact(artifact.name, artifact.file, inputs, build)

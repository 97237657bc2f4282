# SPDX-License-Identifier: GPL-2.0-or-later
"""Uses the prebuilt files in the wheel, so that its user needs no compiler.

The cache records such a file with the digests of its sources. A copy of ssi that has only those
sources, such as one installed from a git URL, therefore accepts the file too.
"""

from __future__ import annotations

import dataclasses
import shutil
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.host.build.options import Report
from ssi.host.build.plan import Artifact, read_record, remove, staged
from ssi.host.nodes.backtrace import name_lines, name_symbols
from ssi.host.paths import SHIPPED

PACKAGE = "the package's file"


def _read_digest(name: str) -> str:
    """Return the digest that `make package` recorded, so that a start need not read the file."""
    return (SHIPPED / f"{name}.digest").read_text()


def is_unpacked(path: Path) -> bool:
    """Return whether `path` in the cache is this package's file."""
    record = read_record(path)
    return record is not None and record[1] == _read_digest(path.name)


def list_portable_inputs(artifact: Artifact) -> dict[str, str]:
    """Return the inputs that are the same wherever `artifact` is built."""
    sources = dict(artifact.inputs)
    for need in artifact.needs:
        sources |= {f"{need.name}: {name}": one for name, one in list_portable_inputs(need).items()}
    return {name: one for name, one in sources.items() if name not in {"compiler", PACKAGE}}


def decompress(packed: Path, target: Path) -> None:
    """Write the contents of the zstd file `packed`."""
    import zstandard  # noqa: PLC0415 - only the first start needs it

    target.parent.mkdir(parents=True, exist_ok=True)
    with staged(target) as partial, packed.open("rb") as old, partial.open("wb") as new:
        try:
            zstandard.ZstdDecompressor().copy_stream(old, new)
        except zstandard.ZstdError as error:
            raise BuildError(f"{packed.name} is damaged: {error}") from error


def name_packed_symbols(digest: str) -> Path:
    """Return where the package ssi-dbg has the debug information of the kernel with this digest."""
    return SHIPPED / "symbols" / f"{digest}.zst"


def unpack_symbols(kernel: Path) -> None:
    """Put the debug information of ssi-dbg next to a kernel in the cache, if it is missing."""
    record = read_record(kernel)
    if (
        record
        and (packed := name_packed_symbols(record[1])).exists()
        and not name_symbols(kernel).exists()
    ):
        decompress(packed, name_symbols(kernel))


def adopt(artifact: Artifact, file: Path, digest: str) -> Artifact:
    """Return an artifact that copies a finished `file` and its debug information, if any."""

    def build(work: Path, _: Report) -> Path:
        remove(name_lines(artifact.path))
        remove(name_symbols(artifact.path))
        for packed in Path(f"{name_symbols(file)}.zst"), name_packed_symbols(digest):
            if packed.exists():
                decompress(packed, name_symbols(artifact.path))
        return Path(shutil.copy(file, work))

    inputs = {PACKAGE: digest, **list_portable_inputs(artifact)}
    return Artifact(artifact.name, artifact.file, inputs, build, is_prebuilt=True)


def prefer_shipped(artifact: Artifact, *, force: bool) -> Artifact:
    """Return the package's file in place of `artifact`, if this copy or the cache has that file."""
    if (SHIPPED / artifact.path.name).exists():
        return adopt(artifact, SHIPPED / artifact.path.name, _read_digest(artifact.path.name))
    before, _ = read_record(artifact.path) or ({}, "")
    is_adopted = before == {**list_portable_inputs(artifact), PACKAGE: before.get(PACKAGE)}
    if force or not (is_adopted and artifact.path.exists()):
        return artifact
    return dataclasses.replace(artifact, inputs=before, needs=(), uses=())

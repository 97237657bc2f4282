# SPDX-License-Identifier: GPL-2.0-or-later
"""The file that receives a single system image's writes while its root disk is borrowed.

The file contains the written sectors at their offsets, followed by a map with a byte for each
sector, which is 0 until that sector is written. Each driver writes this format.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

from ssi.host.cluster.spec import ClusterPlace
from ssi.host.disk import PRIVATE, explain_full_disk, make_blank, sync_paths

SECTOR = 512
MAP_BYTES = 1 << 15
"""The size of the pieces in which a merge reads the map."""


def name_changes(root: Path) -> Path:
    """Return the path of the file of changes for a cluster's or a snapshot's root disk."""
    return root.with_suffix(".changes")


def make_changes(place: ClusterPlace) -> None:
    """Create an empty file of changes for a borrowed root disk."""
    sectors = -(-place.root.stat().st_size // SECTOR)
    make_blank(place.changes, sectors * (SECTOR + 1))
    place.changes.chmod(PRIVATE)


def _list_written(changes: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and the length of each run of written sectors."""
    sectors = os.fstat(changes).st_size // (SECTOR + 1)
    for first in range(0, sectors, MAP_BYTES):
        for run in re.finditer(b"\x01+", os.pread(changes, MAP_BYTES, sectors * SECTOR + first)):
            yield (first + run.start()) * SECTOR, len(run[0]) * SECTOR


def apply_changes(changes: Path, root: Path) -> None:
    """Write the changed sectors to a copy of the root disk."""
    with explain_full_disk(root), changes.open("rb") as source, root.open("r+b") as target:
        for offset, length in _list_written(source.fileno()):
            data = os.pread(source.fileno(), length, offset)
            if data != os.pread(target.fileno(), length, offset):  # a hole stays a hole
                target.seek(offset)
                target.write(data)


def merge_changes(root: Path) -> None:
    """Merge the changes into a root disk that is no longer borrowed.

    No node may run on that disk. An interrupted merge may be repeated.
    """
    changes = name_changes(root)
    if root.is_symlink() or not (root.exists() and changes.exists()):
        return
    apply_changes(changes, root)
    sync_paths(root)
    changes.unlink()
    sync_paths(root.parent)

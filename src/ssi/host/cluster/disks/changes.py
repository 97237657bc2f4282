# SPDX-License-Identifier: GPL-2.0-or-later
"""The file that takes a single image's writes while its root is borrowed.

The file has the written sectors at their offsets, and then a byte for each sector, which is 0 until
that sector is written (image/kernel/patches/uml-disk-base.patch).
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

from ssi.host.cluster.spec import ClusterPlace
from ssi.host.disk import PRIVATE, explain_full_disk, make_blank, sync_paths

PARAMETER = "disk_base"
"""Gives a kernel the descriptor of the borrowed root."""
SECTOR = 512
MAP_BYTES = 1 << 15
"""A merge reads so much of the map at once."""


def can_keep_changes(kernel: Path) -> bool:
    """Return whether a kernel has the parameter; a user may bring an older one."""
    return PARAMETER.encode() + b"\0" in kernel.read_bytes()


def make_changes(place: ClusterPlace) -> None:
    """Give a borrowed root a file without any change."""
    sectors = -(-place.root.stat().st_size // SECTOR)
    make_blank(place.changes, sectors * (SECTOR + 1))
    place.changes.chmod(PRIVATE)


def _list_written(changes: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and the length of each run of written sectors."""
    sectors = os.fstat(changes).st_size // (SECTOR + 1)
    for first in range(0, sectors, MAP_BYTES):
        for run in re.finditer(b"\x01+", os.pread(changes, MAP_BYTES, sectors * SECTOR + first)):
            yield (first + run.start()) * SECTOR, len(run[0]) * SECTOR


def merge_changes(place: ClusterPlace) -> None:
    """Write the changes to a root that is no longer borrowed.

    No node may run; an interrupted merge may be repeated.
    """
    if place.root.is_symlink() or not (place.root.exists() and place.changes.exists()):
        return
    with (
        explain_full_disk(place.root),
        place.changes.open("rb") as changes,
        place.root.open("r+b") as root,
    ):
        for offset, length in _list_written(changes.fileno()):
            data = os.pread(changes.fileno(), length, offset)
            if data != os.pread(root.fileno(), length, offset):  # a hole stays a hole
                root.seek(offset)
                root.write(data)
    sync_paths(place.root)
    place.changes.unlink()
    sync_paths(place.state)

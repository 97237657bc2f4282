# SPDX-License-Identifier: GPL-2.0-or-later
"""Simulates a data disk's write cache: after a crash, the host undoes unflushed writes.

The driver writes through, and logs the old data. The log is in memory, so after a failure of the
host no old log can undo a flushed write.
"""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from ssi.common import uapi

SECTOR = 512
SUPERBLOCK_END = 4096
"""Writes below this offset are never torn, because the kernel refuses a torn ext4 superblock."""


def _list_writes(log: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the old data of each write, which covers at most a page."""
    at = uapi.uml_undo_log.size
    end = at + uapi.uml_undo_log.unpack_from(log)[0] if log else 0
    while at < end:
        offset, length = uapi.uml_undo_entry.unpack_from(log, at)
        at += uapi.uml_undo_entry.size + length
        yield offset, log[at - length : at]


def _count_kept(chance: random.Random, offset: int, length: int) -> int:
    """Return how many bytes of a write have reached the medium: none, all, or some sectors."""
    torn = chance.randrange(0, length, SECTOR) if offset >= SUPERBLOCK_END else 0
    return chance.choice((0, length, torn))


def plan_undo(log: bytes, seed: int | None) -> dict[int, bytes]:
    """Return the sectors that revert to their old data, by offset. Without a seed, all do."""
    chance, undone = random.Random(seed), dict[int, bytes]()
    for offset, former in _list_writes(log):
        kept = 0 if seed is None else _count_kept(chance, offset, len(former))
        for at in range(0, len(former), SECTOR):
            if at < kept:
                undone.pop(offset + at, None)
            else:
                undone.setdefault(offset + at, former[at : at + SECTOR])
    return undone


def lose_cache(log: IO[bytes], disk: Path, seed: int | None) -> None:
    """Give a dead kernel's disk the contents that it would have after a power failure."""
    if undone := plan_undo(log.read(), seed):
        with disk.open("r+b") as file:
            for offset, sector in undone.items():
                os.pwrite(file.fileno(), sector, offset)

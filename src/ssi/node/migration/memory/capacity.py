# SPDX-License-Identifier: GPL-2.0-or-later
"""Checks that this node has enough memory for an arriving process, and stores its images."""

from __future__ import annotations

import contextlib
import mmap
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

from ssi.node.base.smallfiles import read_text
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.userland.root import mount_once

DIRECTORY = Path("/run/ssi/arrivals")

AT_ONCE = 128 * 1024 * 1024
"""CRIU reads this many bytes from the images before it frees them there."""

SPARE = 16 * 1024 * 1024
"""The memory for CRIU itself."""


@contextlib.asynccontextmanager
async def directory(name: str) -> AsyncIterator[Path]:
    """Yield a directory for the images of one process, as `make` does; remove it at exit."""
    made = make(name)
    try:
        yield made
    finally:
        remove(made)


def remove(images: Path) -> None:
    """Remove a directory of images. A CRIU that is exiting may add its statistics meanwhile."""
    for _ in range(2):
        shutil.rmtree(images, ignore_errors=True)


def make(name: str) -> Path:
    """Return a directory for the images of one process; raises OSError."""
    # A separate tmpfs: the mount above holds at most half of the memory.
    mount_once("tmpfs", DIRECTORY, "mode=700,size=100%")
    directory = DIRECTORY / name
    directory.mkdir(mode=0o700)
    return directory


def estimate(pages: int, *, lazy: bool = False, keeps_images: bool = False) -> int:
    """Return the bytes that the restore of this many pages needs.

    With `lazy` a pager fetches the pages later, so they are not in the images. With `keeps_images`
    CRIU frees no page of the images, because several processes may need it.
    """
    size = pages * mmap.PAGESIZE
    images = size if keeps_images else min(size, AT_ONCE)
    return size + (0 if lazy else images) + SPARE


def check(
    pages: int,
    promised: int = 0,
    *,
    lazy: bool = False,
    keeps_images: bool = False,
    hint: str | None = None,
) -> None:
    """Raise CannotMove if there is no room here for a process with this many pages.

    `promised` is the number of pages still to come for other processes.
    """
    wanted = estimate(pages, lazy=lazy, keeps_images=keeps_images)
    _require(wanted, promised, "the process needs {} MiB of memory on the target node", hint)


def check_images(pages: int) -> None:
    """Raise CannotMove if there is no room here for the images of a process that is saved."""
    _require(pages * mmap.PAGESIZE + SPARE, 0, "the checkpoint needs {} MiB of this node's memory")


def _require(wanted: int, promised: int, need: str, hint: str | None = None) -> None:
    fields = dict(line.split(":") for line in read_text("/proc/meminfo").splitlines())
    available, swap = (int(fields[name].split()[0]) for name in ("MemAvailable", "SwapFree"))
    # Swap is compressed memory: a swapped page takes about half of its size.
    free = (available + swap // 2) * 1024 - promised * mmap.PAGESIZE
    if wanted > free:
        raise CannotMove(
            f"{need.format(wanted // 2**20)}, but only {free // 2**20} MiB are free", hint=hint
        )

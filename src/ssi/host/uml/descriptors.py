# SPDX-License-Identifier: GPL-2.0-or-later
"""Gives a kernel its files by fixed descriptor numbers, for a replay.

The kernel's command line feeds its random numbers, and programs read it. So the command line must
be the same in each run, although the cluster's directory and our descriptors differ.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from ssi.host.nodes.specs import Disk
from ssi.host.uml import renumber


class FixedDescriptors(contextlib.ExitStack):
    """The descriptors of one kernel. Those that this object opens last until its block ends."""

    def __init__(self) -> None:
        super().__init__()
        self.ours: list[int] = []

    def number(self, fd: int) -> int:
        """Return the number that one of our descriptors has in the kernel."""
        if fd not in self.ours:
            self.ours.append(fd)
        return renumber.FIRST + self.ours.index(fd)

    def number_optional(self, fd: int | None) -> int | None:
        """Like `number`, for a descriptor that may be absent."""
        return None if fd is None else self.number(fd)

    def name(self, path: Path) -> Path:
        """Return the path by which the kernel reaches a file, a directory or a socket."""
        fd = os.open(path, os.O_PATH)
        self.callback(os.close, fd)
        return Path(f"/proc/self/fd/{self.number(fd)}")

    def name_disk(self, disk: Disk) -> Disk:
        """Return a disk as the kernel sees it."""
        numbers = map(self.number_optional, (disk.base, disk.undo_log))
        return Disk(self.name(disk.path), disk.is_read_only, *numbers)

    def wrap(self, argv: Sequence[str], held: Sequence[int]) -> list[str]:
        """Return the command that runs `argv`; it needs `ours`, to which `held` are added."""
        for fd in held:
            self.number(fd)
        return [sys.executable, "-IS", renumber.__file__, ",".join(map(str, self.ours)), *argv]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Open files that were unlinked under their first name but still have another hard link."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path

from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.files import kernelfiles
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy

DELETED = " (deleted)"
"""The suffix that /proc adds to an unlinked name."""


def find_link(pid: int, path: str, inode: int) -> str:
    """Return a current name of a process's file, in the directory of the file's first name.

    Raises CannotMove.
    """
    path = path.removesuffix(DELETED)
    directory = Path(path).parent
    # A directory that cannot be read, for any reason, gives no name.
    with contextlib.suppress(OSError), os.scandir(f"/proc/{pid}/root{directory}") as entries:
        for entry in entries:
            if entry.inode() == inode:
                return str(directory / entry.name)
    raise CannotMove(
        f"its open file {path} now has a name only in another directory", hint=Remedy.AWAIT_CLOSE
    )


def find_obstacles(pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield a reason for each unlinked file whose remaining names are in other directories."""
    seen = set()
    links = [
        Path(f"/proc/{pid}/fd/{fd}") for fd, name in processes.opened[pid] if name.endswith(DELETED)
    ]
    if DELETED.encode() in processes.read_maps(pid):
        links += Path(f"/proc/{pid}/map_files").iterdir()
    for link in links:
        try:
            path = os.readlink(link)
            if path.endswith(DELETED) and path not in seen and not kernelfiles.parse(path):
                seen.add(path)
                status = link.stat()
                if stat.S_ISREG(status.st_mode) and status.st_nlink:
                    find_link(pid, path, status.st_ino)
        except FileNotFoundError:
            continue  # the file has just been closed
        except CannotMove as error:
            yield Obstacle.of(error)

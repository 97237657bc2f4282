# SPDX-License-Identifier: GPL-2.0-or-later
"""Files that have lost the name by which they were opened, and have another one."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from ssi.node.migration.criu import CannotMove

DELETED = " (deleted)"
"""What /proc adds to a name that is none any more."""


def find_link(pid: int, path: str, inode: int) -> str:
    """Return a name that a file of a process has now, in the folder of its first one.

    Raises CannotMove.
    """
    folder = Path(path.removesuffix(DELETED)).parent
    try:
        with os.scandir(f"/proc/{pid}/root{folder}") as entries:
            name = next((entry.name for entry in entries if entry.inode() == inode), None)
    except OSError:
        name = None
    if name is None:
        path = path.removesuffix(DELETED)
        raise CannotMove(f"its file {path} has another name now, in another folder")
    return str(folder / name)


def find_obstacles(pid: int) -> Iterator[str]:
    """Tell which files of a process nobody would find again: their names are in other folders."""
    for link in (*Path(f"/proc/{pid}/fd").iterdir(), *Path(f"/proc/{pid}/map_files").iterdir()):
        try:
            path = os.readlink(link)
            if path.endswith(DELETED):
                status = link.stat()
                if stat.S_ISREG(status.st_mode) and status.st_nlink:
                    find_link(pid, path, status.st_ino)
        except FileNotFoundError:
            continue  # it has just been closed
        except CannotMove as error:
            yield str(error)

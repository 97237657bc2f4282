# SPDX-License-Identifier: GPL-2.0-or-later
"""The last ghosts whose bodies have died with their nodes. The list outlives ssid."""

from __future__ import annotations

from pathlib import Path

from ssi.node.base.smallfiles import replace_file

MOST = 1000


class Losses:
    """The PIDs and start times of these ghosts, in a file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._names = path.read_text().split() if path.exists() else []

    def add(self, pid: int, start_time: int) -> None:
        """Note a ghost."""
        self._names = [*self._names[-MOST:], f"{pid}.{start_time}"]
        replace_file(self._path, " ".join(self._names).encode())

    def has(self, pid: int, start_time: int) -> bool:
        """Return whether the process was such a ghost."""
        return f"{pid}.{start_time}" in self._names

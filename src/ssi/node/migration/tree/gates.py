# SPDX-License-Identifier: GPL-2.0-or-later
"""Lets this node's calls of kill and connect wait for a family that moves (gates.patch)."""

from __future__ import annotations

import enum
import os
import struct
from collections.abc import Iterable

from ssi.node.base import features

DEVICE = "/dev/gates"


class GateKind(enum.IntEnum):
    PROCESS = 0
    """By its PID. A process behind a gate passes all gates itself."""
    SOCKET = 1
    """A Unix listener, by the inode of its file."""


class Gates:
    """The closed gates of each move. They open when ssid dies."""

    def __init__(self) -> None:
        self._fds: dict[str, int] = {}

    def close(self, move: str, kind: GateKind, numbers: Iterable[int]) -> None:
        """Close further gates; raises OSError."""
        for number in numbers if features.GATES else ():
            if move not in self._fds:
                self._fds[move] = os.open(DEVICE, os.O_WRONLY | os.O_CLOEXEC)
            os.write(self._fds[move], struct.pack("=QQ", kind, number))

    def open_all(self, move: str) -> None:
        if move in self._fds:
            os.close(self._fds.pop(move))

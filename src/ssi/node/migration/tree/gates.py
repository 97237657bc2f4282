# SPDX-License-Identifier: GPL-2.0-or-later
"""Gates make local kill() and connect() calls wait while a process tree migrates (gates.patch)."""

from __future__ import annotations

import enum
import os
from collections.abc import Iterable

from ssi.common import uapi
from ssi.node.base import features

DEVICE = "/dev/gates"


class GateKind(enum.IntEnum):
    """What a gate protects."""

    PROCESS = uapi.GATE_PROCESS
    """A process, by its PID. Its own calls pass all gates."""
    SOCKET = uapi.GATE_SOCKET
    """A Unix listener, by the inode of its file."""


class Gates:
    """The closed gates of each migration. They open if ssid dies."""

    def __init__(self) -> None:
        self._fds: dict[str, int] = {}

    def close(self, move: str, kind: GateKind, numbers: Iterable[int]) -> None:
        """Close further gates; raises OSError."""
        for number in numbers if features.GATES else ():
            if move not in self._fds:
                self._fds[move] = os.open(DEVICE, os.O_WRONLY | os.O_CLOEXEC)
            os.write(self._fds[move], uapi.gate.pack(kind, number))

    def open_all(self, move: str) -> None:
        if move in self._fds:
            os.close(self._fds.pop(move))

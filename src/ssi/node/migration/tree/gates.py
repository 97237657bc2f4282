# SPDX-License-Identifier: GPL-2.0-or-later
"""Gates make local kill() and connect() calls wait while a process tree migrates (gates.patch)."""

from __future__ import annotations

import enum
import os
from collections.abc import Collection, Iterable

from ssi.common import uapi
from ssi.node.base import features
from ssi.node.userland.launcher import Launcher

DEVICE = "/dev/gates"
PREFIX = "gates:"


class GateKind(enum.IntEnum):
    """What a gate protects."""

    PROCESS = uapi.GATE_PROCESS
    """A process, by its PID. Its own calls pass all gates."""
    SOCKET = uapi.GATE_SOCKET
    """A Unix listener, by the inode of its file."""


class Gates:
    """The closed gates of each migration. They open if ssid dies, unless a launcher keeps them."""

    def __init__(self, launcher: Launcher | None = None) -> None:
        self._launcher = launcher
        self._fds: dict[str, int] = {}

    def close(self, move: str, kind: GateKind, numbers: Iterable[int]) -> None:
        """Close further gates; raises OSError, SsiError."""
        for number in numbers if features.GATES else ():
            if move not in self._fds:
                self._fds[move] = os.open(DEVICE, os.O_WRONLY | os.O_CLOEXEC)
                if self._launcher:
                    self._launcher.keep(PREFIX + move, self._fds[move])
            os.write(self._fds[move], uapi.gate.pack(kind, number))

    def open_all(self, move: str) -> None:
        if move in self._fds:
            os.close(self._fds.pop(move))
            if self._launcher:
                self._launcher.drop(PREFIX + move)

    def reclaim(self, moves: Collection[str]) -> None:
        """Take over the previous ssid's gates, and open those that belong to none of `moves`."""
        kept = self._launcher.kept if self._launcher else {}
        for key in [key for key in kept if key.startswith(PREFIX)]:
            self._fds[move := key.removeprefix(PREFIX)] = kept.pop(key)
            if move not in moves:
                self.open_all(move)

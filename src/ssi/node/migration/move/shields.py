# SPDX-License-Identifier: GPL-2.0-or-later
"""Keeps users, root included, from killing CRIU while it works.

In some phases of a dump or a restore, the process would die with CRIU. The cluster's /proc
therefore omits CRIU while it works, so that `pkill` does not find it, and other nodes cannot signal
it. A local `kill` of its PID waits until the migration is over. ssid itself kills a CRIU that makes
no progress.
"""

from __future__ import annotations

from ssi.node.migration.tree.gates import GateKind, Gates
from ssi.node.process.table.location import Locator


class Shields:
    """Protects the CRIU of each migration and checkpoint on this node."""

    def __init__(self, locator: Locator) -> None:
        self._hidden = locator.kept
        self._gates = Gates()
        self._pids: dict[str, int] = {}

    def add(self, move: str, pid: int) -> None:
        """Protect a migration's CRIU; raises OSError."""
        self._pids[move] = pid
        self._hidden.add(pid)
        self._gates.close(move, GateKind.PROCESS, [pid])

    def remove(self, move: str) -> None:
        """End the protection, if any, after CRIU has exited."""
        self._hidden.discard(self._pids.pop(move, 0))
        self._gates.open_all(move)

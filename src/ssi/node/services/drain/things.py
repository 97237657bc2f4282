# SPDX-License-Identifier: GPL-2.0-or-later
"""What a node has, and what a drain does with it; as `cluster drain --json` prints it."""

from __future__ import annotations

import enum

from ssi.common.textfile import make_printable
from ssi.common.wire import Natural, Record


class Fate(enum.StrEnum):
    MOVES = "moves"
    RESTARTS = "restarts"
    BLOCKS = "blocks"


class Thing(Record):
    fate: Fate
    kind: str
    """process, service, role, disk, connection or object."""
    name: str
    reason: str = ""
    """Why the thing blocks."""
    node: Natural = 0
    """Where the thing goes, if that is known."""
    pid: Natural = 0

    def __str__(self) -> str:
        pid = f" {self.pid}" if self.pid else ""
        where = (
            f", {'to' if self.fate is Fate.MOVES else 'on'} node{self.node}" if self.node else ""
        )
        reason = f": {self.reason}" if self.reason else ""
        return make_printable(f"{self.fate:9}{self.kind}{pid} {self.name}{where}{reason}")

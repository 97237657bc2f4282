# SPDX-License-Identifier: GPL-2.0-or-later
"""What a process has of TCP and UDP when it moves, written down for the next daemon."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterator, Sequence
from pathlib import Path

from ssi.common import wire
from ssi.common.wire import Natural
from ssi.node.connections.connection import Connection
from ssi.node.smallfiles import read_text, replace_file
from ssi.node.state.listeners import Port

FOLDER = Path("/run/ssi/connections")


@dataclasses.dataclass(frozen=True, slots=True)
class Moving:
    """Its connections, and the ports on which it listens."""

    connections: Sequence[Connection] = ()
    ports: Sequence[Port] = ()
    pid: Natural = 0
    source: Natural = 0
    """The node that it comes from; 0: this one, which it leaves."""

    def list_of(self, home: int) -> list[Connection]:
        """Return the connections that come by a node's address."""
        return [one for one in self.connections if one.home == home]

    def list_foreign(self, node: int) -> list[Connection]:
        """Return those that come by the address of another node than this."""
        return [one for one in self.connections if one.home not in {0, node}]

    def save(self, move: str) -> None:
        """Have the next daemon know it."""
        FOLDER.mkdir(mode=0o700, exist_ok=True)
        replace_file(FOLDER / move, wire.encode(self))


NONE = Moving()


def find(move: str) -> Moving | None:
    """Return what a process has that is under way, None if it has nothing."""
    try:
        return wire.load(Moving, json.loads(read_text(FOLDER / move)))
    except (OSError, ValueError):
        return None


def forget(move: str) -> None:
    """It has moved, or not."""
    (FOLDER / move).unlink(missing_ok=True)


def list_moves() -> Iterator[str]:
    """Yield the moves that are written down."""
    if FOLDER.exists():
        yield from (path.name for path in FOLDER.iterdir() if path.name.isalnum())


def list_all() -> Iterator[Moving]:
    """Yield the sockets of each process that is under way."""
    return filter(None, map(find, list_moves()))

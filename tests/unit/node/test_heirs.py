# SPDX-License-Identifier: GPL-2.0-or-later
"""Finding the latest snapshots of a dead node's objects."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import NodeLost
from ssi.common.wire import Message
from ssi.node.porter.frames import Kind
from ssi.node.porter.heirs import PIECE, Heirs
from ssi.node.porter.snapshots import Snapshots
from ssi.node.state.objects import Home
from ssi.node.state.view import View

DEAD = Home(3, "dead")


class Nodes:
    """Two surviving nodes that ask each other."""

    def __init__(self, folder: Path) -> None:
        self._handlers: dict[int, dict[str, Callable[[object], Awaitable[Message]]]] = {}
        self._lost: set[int] = set()
        self.folders = {node: folder / str(node) for node in (1, 2)}
        self.heirs = {node: self._make(node) for node in (1, 2)}

    def _make(self, node: int) -> Heirs:
        handlers = self._handlers[node] = {}
        asking: Any = SimpleNamespace(node=node, others=[3 - node], ask=self._ask)
        cluster: Any = SimpleNamespace(
            known=SimpleNamespace(view=View()), changes=Changes(), wait_known=_settle
        )
        porter: Any = SimpleNamespace(settle=_settle)
        ics: Any = SimpleNamespace(serve=handlers.__setitem__)
        snapshots = Snapshots(Kind.QUEUE, self.folders[node])
        return Heirs(Kind.QUEUE, snapshots, porter, cluster, asking, ics)

    def lose(self, node: int) -> None:
        """Have a node die."""
        self._lost.add(node)

    async def _ask(self, node: int, name: str, body: Mapping[str, object]) -> Message:
        if node in self._lost:
            raise NodeLost("it died")
        return await self._handlers[node][name](
            SimpleNamespace(body=wire.decode(wire.encode(body)))
        )

    def keep(self, node: int, number: int, version: int, text: bytes, home: Home = DEAD) -> None:
        """Have a node know an object."""
        data = struct.pack("=IQQII", home.owner, version, number, 1, 0) + text
        (self.folders[node] / f"4-{number:016x}").write_bytes(data)

    def gather(self) -> list[tuple[int, bytes]]:
        """Return the snapshots that node 1 finds."""
        found = asyncio.run(self.heirs[1].gather(DEAD))
        return [(one.object, one.data[24:]) for one in found]


async def _settle() -> None:
    """Return at once."""


def test_the_latest_of_each_is_found(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    large = bytes(range(256)) * (PIECE // 100)
    nodes.keep(1, 7, 2, b"older")
    nodes.keep(2, 7, 3, large)
    nodes.keep(1, 8, 5, b"newest")
    nodes.keep(2, 9, 9, b"of one that lives", Home(2, "alive"))
    # The latest change comes first.
    assert nodes.gather() == [(8, b"newest"), (7, large)]


def test_many_are_listed_in_parts(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    for number in range(1, 1202):
        nodes.keep(2, number, number, b"")
    assert [number for number, _ in nodes.gather()] == list(range(1201, 0, -1))


def test_a_node_that_dies_meanwhile_is_left_out(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.keep(1, 7, 2, b"older")
    nodes.keep(2, 7, 3, b"lost")
    nodes.lose(2)
    assert nodes.gather() == [(7, b"older")]

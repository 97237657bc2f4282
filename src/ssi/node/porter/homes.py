# SPDX-License-Identifier: GPL-2.0-or-later
"""Where objects of one kind are, as this node knows it."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import os

from ssi.node.cluster import Cluster
from ssi.node.state.objects import MOST, Home, Objects, Table
from ssi.node.state.objects import Homes as Known
from ssi.node.state.view import View

CHANGE_S = 0.1


class Homes:
    """Those of a table."""

    def __init__(self, cluster: Cluster, table: Table) -> None:
        self._cluster = cluster
        self._table = table

    @property
    def own(self) -> Home:
        """This life of this node."""
        return Home(self._cluster.node, self._cluster.boot)

    @property
    def _objects(self) -> Objects:
        return self._cluster.known.objects if self._cluster.known else Objects()

    @property
    def view(self) -> View:
        """Who lives."""
        return self._cluster.known.view if self._cluster.known else View()

    @property
    def others(self) -> list[int]:
        """The other nodes that live."""
        return sorted(self.view.alive - {self._cluster.node})

    def is_alive(self, home: Home) -> bool:
        """Tell whether that life of a node has not ended."""
        return home.is_alive(self.view)

    def is_lowest(self) -> bool:
        """Tell whether this is the member that does what no other one is there for."""
        return self._cluster.node == min(self.view.members, default=0)

    @property
    def all(self) -> Known:
        """Where each is, or was before its node died."""
        return self._objects.homes[self._table]

    def find(self, name: str) -> Home | None:
        """Return where one is, if that node lives."""
        home = self.all.get(name)
        return home if home and self.is_alive(home) else None

    def is_here(self, name: str) -> bool:
        """Tell whether it is this node that has one, or makes it."""
        return self.all.get(name) == self.own

    def is_moving(self, name: str) -> bool:
        """Tell whether one's node is dead, and an heir may make it anew."""
        return self._objects.is_moving(self._table, name, self.view)

    def follow(self, home: Home) -> Home | None:
        """Return where that is now what a home had; None: it is gone with it."""
        return self._objects.follow(home, self.view)

    async def wait_change(self) -> None:
        """Wait until something may be different: of some changes nobody tells."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CHANGE_S):
                await self._cluster.changes.wait()

    # -- what becomes of them --------------------------------------------------------------------

    def propose(self, operation: str, name: str) -> None:
        """Have this node claim or release one, some time soon."""
        words = {**dataclasses.asdict(self.own), "table": self._table, "name": name}
        self._cluster.propose("objects", operation, **words)

    def _is_full(self, name: str) -> bool:
        return name not in self.all and len(self.all) >= MOST[self._table]

    async def claim(self, name: str, full: int = errno.ENOSPC) -> Home | None:
        """Return where one is: here, if it was nowhere; None: it moves.

        Raises OSError, with the error number `full` if there are too many.
        """

        def is_decided() -> bool:
            return bool(self.find(name)) or self.is_moving(name) or self._is_full(name)

        if not is_decided():
            self.propose("claim", name)
            await self._cluster.changes.wait_for(is_decided)
        if self._is_full(name):
            raise OSError(full, os.strerror(full))
        return self.find(name)

    async def release(self, name: str) -> None:
        """One is not here any more; return when that is known here."""
        if self.is_here(name):
            self.propose("release", name)
            await self._cluster.changes.wait_for(lambda: not self.is_here(name))

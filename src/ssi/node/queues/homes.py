# SPDX-License-Identifier: GPL-2.0-or-later
"""On which node the queue of each name is: on that where it was made."""

from __future__ import annotations

import asyncio
import collections
import os
from pathlib import Path
from urllib.parse import quote_from_bytes, unquote_to_bytes

from ssi.node.cluster import Cluster
from ssi.node.porter import homes
from ssi.node.root import is_mounted, run
from ssi.node.state.objects import Home, Table

FOLDER = Path("/run/ssi/mqueue")
"""This kernel's own queues."""

MAKING_S = 5.0
"""What a killed daemon has let be made is there by then, or will not be."""


def queue_name(name: bytes) -> str:
    """Return what a queue is called: the kernel's name, without a slash, as in an URL."""
    return quote_from_bytes(name, safe="")


class Homes(homes.Homes):
    """All that this node knows of."""

    def __init__(self, cluster: Cluster, folder: Path = FOLDER) -> None:
        super().__init__(cluster, Table.QUEUE)
        self._folder = folder
        self._making: collections.Counter[str] = collections.Counter()
        """How many of this node's processes have been let make a queue, and have not said more."""

    async def mount(self) -> None:
        """Have this kernel's queues to look at."""
        if not is_mounted(self._folder):
            self._folder.mkdir(mode=0o700, exist_ok=True)
            await run("mount", "-t", "mqueue", "mqueue", os.fspath(self._folder))

    @property
    def there(self) -> dict[str, Home]:
        """Where all queues are, or were and will be somewhere else soon."""
        return {
            name: at for name, at in self.all.items() if self.find(name) or self.is_moving(name)
        }

    @property
    def witness(self) -> Home | None:
        """Who is told of what this node's own processes do to queues that others know."""
        own = self.own.node
        others = [node for node in self.view.members if node != own]
        if not others:
            return None
        node = min(others, key=lambda one: (one < own, one))
        return Home(node, self.view.boot_of(node))

    def path_of(self, name: str) -> Path:
        """Return where one of this kernel's queues is seen."""
        return self._folder / os.fsdecode(unquote_to_bytes(name))

    def exists(self, name: str) -> bool:
        """Tell whether this kernel has it."""
        return os.path.lexists(self.path_of(name))

    # -- what is made here, and removed ----------------------------------------------------------

    def let_make(self, name: str) -> None:
        """A process of this node is let make it; it says when it has tried."""
        self._making[name] += 1

    async def end_making(self, name: str) -> None:
        """It has been tried, with whatever success."""
        if self._making[name] > 1:
            self._making[name] -= 1
        else:
            del self._making[name]
        await self.look(name)

    async def look(self, name: str) -> None:
        """If there is no such queue here any more, return when all know that."""
        if not self._making[name] and not self.exists(name):
            await self.release(name)

    async def look_at_all(self) -> None:
        """A daemon begins: what was removed or not made under the one before it is not here."""
        for path in self._folder.iterdir():
            if self.find(name := queue_name(os.fsencode(path.name))) is None:
                self.propose("claim", name)
        await asyncio.sleep(MAKING_S)
        await self.look_at_names()

    async def look_at_names(self) -> None:
        """Return when all know which queues are here no more."""
        for name in [*self.all]:
            await self.look(name)

# SPDX-License-Identifier: GPL-2.0-or-later
"""In which node's kernel the pipe of each FIFO is: in that of the first node where it was opened.

That node's own processes use the pipe as they would without a cluster, and nobody sees them do it.
What is known of them: how many opens were let through (`enter`), and, once the pipe is gone, that
all of them are over (`leave`). It is kept in a file, as the kernel tells it but once.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import json
from collections.abc import Callable
from pathlib import Path

from ssi.common import wire
from ssi.node.cluster import Cluster
from ssi.node.porter import homes
from ssi.node.smallfiles import replace_file
from ssi.node.state.objects import Table, check_name
from ssi.node.tasks import Tasks

FILE = Path("/run/ssi/fifos.json")
LINGER_S = 5.0
"""How long a pipe that nobody uses stays where it is: a script may open it again soon."""

REMEMBERED = 200


class Homes(homes.Homes):
    """All that this node knows of."""

    def __init__(self, cluster: Cluster, path: Path = FILE) -> None:
        super().__init__(cluster, Table.FIFO)
        self._gathering = homes.Homes(cluster, Table.GATHERING)
        self._path = path
        self._own: collections.Counter[str] = collections.Counter()
        """Opens by this node's processes that are not known to be over."""
        self._heard: collections.deque[int] = collections.deque(maxlen=REMEMBERED)
        """The kernel's last requests: one that it repeats is not counted twice."""
        self._leaving: set[str] = set()
        """Given up, which not all know yet."""
        self._lingering: dict[str, asyncio.TimerHandle] = {}
        self._tasks = Tasks()
        self.is_used: Callable[[str], bool] = lambda _: False
        """Whether others use a pipe of this node."""
        with contextlib.suppress(OSError, ValueError, KeyError):
            saved = json.loads(path.read_text())
            self._own.update({check_name(Table.FIFO, name): n for name, n in saved["own"].items()})
            self._heard.extend(saved["heard"])

    def stays_here(self, name: str) -> bool:
        """Tell whether the pipe is here, with all its ends, and stays."""
        return self.is_here(name) and name not in self._leaving | self.list_gathering()

    def list_gathering(self) -> set[str]:
        """Return the FIFOs that are to be gathered here."""
        return {name for name, home in self._gathering.all.items() if home == self.own}

    def list_orphans(self) -> set[str]:
        """Return the FIFOs whose home is dead."""
        return {name for name, home in self.all.items() if not self.is_alive(home)}

    async def settle(self, name: str) -> None:
        """All ends are here."""
        await self._gathering.release(name)

    # -- who uses the pipes here -----------------------------------------------------------------

    def enter(self, name: str, number: int) -> None:
        """The request `number`, an open, is let through to the kernel's pipe."""
        self._count(name, number, 1)

    def leave(self, name: str, number: int, opens: int) -> None:
        """The request `number` says that the pipe is gone which so many opens were for."""
        self._count(name, number, -opens)
        self.look(name)

    def _count(self, name: str, number: int, more: int) -> None:
        if number in self._heard:
            return
        self._heard.append(number)
        self._own[name] += more
        self._own += collections.Counter()  # forgets those that nobody uses
        replace_file(self._path, wire.encode({"own": self._own, "heard": list(self._heard)}))

    def _is_idle(self, name: str) -> bool:
        return not self._own[name] and not self.is_used(name)

    def look(self, name: str) -> None:
        """If nobody uses the pipe any more, give it up after a while."""
        if self._is_idle(name) and name not in self._lingering:
            loop = asyncio.get_running_loop()
            self._lingering[name] = loop.call_later(LINGER_S, self._end_lingering, name)

    def look_at_all(self) -> None:
        """A daemon begins: it is not known for how long pipes have been idle."""
        for name in filter(self.is_here, self.all):
            self.look(name)

    def _end_lingering(self, name: str) -> None:
        del self._lingering[name]
        self.give_up(name)

    def give_up(self, name: str) -> bool:
        """Give the pipe up if nobody uses it; return whether that is so."""
        if not self.stays_here(name) or not self._is_idle(name):
            return False
        self._leaving.add(name)
        self._tasks.spawn(self._leave(name))
        return True

    async def _leave(self, name: str) -> None:
        await self.release(name)
        self._leaving.discard(name)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes that the other nodes have reported."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterator

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.cluster import Cluster
from ssi.node.ics.ics import Ics
from ssi.node.proc.rows import Row
from ssi.node.process.caller import MAX_PID
from ssi.node.processes import HZ

logger = logging.getLogger(__name__)

FRESH_S = 0.25
"""ssid does not repeat a request within this time, except for a process that the table lacks."""

SILENT_S = 2.0
"""A listing waits so long for a node that does not answer."""

QUESTION = "processes"


@dataclasses.dataclass(slots=True)
class _Told:
    """A node's last report."""

    life: str = ""
    number: int = 0
    booted: float = 0.0
    rows: dict[int, Row] = dataclasses.field(default_factory=dict)


def _booted() -> float:
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)


OnChange = Callable[[Collection[int]], Awaitable[None]]


class Table:
    """All rows of the living nodes but this one."""

    def __init__(self, cluster: Cluster, ics: Ics) -> None:
        self._cluster = cluster
        self._ics = ics
        self._told: dict[int, _Told] = {}
        self._asked = 0.0
        self._asking: asyncio.Task[None] | None = None

    @property
    def others(self) -> frozenset[int]:
        """The living nodes but this one."""
        state = self._cluster.known
        return frozenset(state.view.alive if state else ()) - {self._cluster.node}

    def find(self, pid: int) -> tuple[int, Row] | None:
        """Return a process's node and row; None if no other node has the process."""
        for node in self.others:
            if row := self._told[node].rows.get(pid) if node in self._told else None:
                return node, row
        return None

    def __iter__(self) -> Iterator[int]:
        """Yield the PID of each foreign process once."""
        seen: set[int] = set()
        for node in self.others & self._told.keys():
            rows = self._told[node].rows.keys()
            yield from rows - seen
            seen |= rows

    def shift_of(self, node: int) -> int:
        """Return by how many ticks `node` was booted after this one; negative for before."""
        return round((self._told[node].booted - _booted()) * HZ)

    async def refresh(self, on_change: OnChange) -> None:
        """Update the table, and pass the changed PIDs to `on_change` before returning."""
        if self._asking is None:
            if time.monotonic() - self._asked < FRESH_S:
                return
            self._asking = self._begin_asking(on_change, 0)
        # A cancelled caller must not cancel the request that other callers wait for.
        await asyncio.shield(self._asking)

    async def look_for(self, pid: int, on_change: OnChange) -> None:
        """Like `refresh`, but the table then has process `pid`, however young the process is.

        A program takes a PID file for stale if /proc lacks the PID.
        """
        while self._asking and not self.find(pid):
            await asyncio.shield(self._asking)
            await asyncio.sleep(0)  # lets _end_asking run
        if not self.find(pid):
            self._asking = self._begin_asking(on_change, pid)
        await self.refresh(on_change)

    def _begin_asking(self, on_change: OnChange, missed: int) -> asyncio.Task[None]:
        task = asyncio.create_task(self._ask_all(on_change, missed))
        task.add_done_callback(self._end_asking)
        return task

    def _end_asking(self, _: asyncio.Task[None]) -> None:
        self._asking = None

    async def _ask_all(self, on_change: OnChange, missed: int) -> None:
        changed: set[int] = set()
        for node in self._told.keys() - self.others:
            changed |= self._told.pop(node).rows.keys()
        for found in await asyncio.gather(*(self._ask(node, missed) for node in self.others)):
            changed |= set(found)
        self._asked = time.monotonic()
        if changed:
            await on_change(changed)

    async def _ask(self, node: int, missed: int) -> Collection[int]:
        """Ask one node; return the PIDs of the changed processes."""
        told = self._told.get(node, _Told())
        body = {"life": told.life, "since": told.number, "missed": missed}
        rows: list[Message] = []
        try:
            async with asyncio.timeout(SILENT_S), self._ics.call(node, QUESTION, body) as stream:
                stream.finish()
                while part := await stream.receive():
                    rows += wire.get_objects(part, "rows")
                answer = await stream.answer()
            return self._take(node, told, rows, answer)
        except (SsiError, TimeoutError) as error:
            reason = str(error) or f"no answer within {SILENT_S:.0f} s"
            logger.warning("node%d does not report its processes: %s", node, reason)
            return ()

    def _take(
        self, node: int, told: _Told, parts: list[Message], answer: Message
    ) -> Collection[int]:
        rows = [Row.load(each) for each in [*parts, *wire.get_objects(answer, "rows")]]
        new = {row.pid: row for row in rows}
        gone = set(wire.get_ints(answer, "gone", 1, MAX_PID))
        if wire.get_flag(answer, "whole"):
            gone = told.rows.keys() - new.keys()
        changed = {pid for pid, row in new.items() if told.rows.get(pid) != row} | gone
        kept = {pid: row for pid, row in told.rows.items() if pid not in gone}
        self._told[node] = _Told(
            wire.get_text(answer, "life"), wire.get_int(answer, "number", 0, 2**53),
            wire.get_number(answer, "booted"), kept | new,
        )  # fmt: skip
        return changed

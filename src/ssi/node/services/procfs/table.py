# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes that the other nodes have reported."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import time
from collections.abc import Awaitable, Callable, Collection

from ssi.common.errors import SsiError
from ssi.common.nodes import find_slack
from ssi.node.base.processes import HZ
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.services.procfs.rows import ListRows, ProcRow, Rows, boot_time

logger = logging.getLogger(__name__)

FRESH_S = 0.25
"""ssid does not repeat a request within this time, except for a process that the table lacks."""

SILENT_S = 2.0
"""A listing waits so long for a node that sends nothing."""


@dataclasses.dataclass(slots=True)
class _Known:
    """A node's last report."""

    life: str = ""
    number: int = 0
    booted: float = 0.0
    rows: dict[int, ProcRow] = dataclasses.field(default_factory=dict)


OnChange = Callable[[Collection[int]], Awaitable[None]]


class ForeignRows:
    """All rows of the living nodes but this one."""

    def __init__(self, cluster: Cluster, ics: Ics, on_change: OnChange) -> None:
        self._cluster = cluster
        self._ics = ics
        self._on_change = on_change
        self._known: dict[int, _Known] = {}
        self._began = self._asked = 0.0
        self._spared: dict[int, float] = {}
        """The time until which a thread does not wait for the nodes again."""
        self._refreshing: asyncio.Task[None] | None = None

    @property
    def others(self) -> frozenset[int]:
        """The living nodes but this one."""
        return self._cluster.state.view.alive - {self._cluster.node}

    def find(self, pid: int) -> tuple[int, ProcRow] | None:
        """Return a process's node and row; None if no other node has the process."""
        for node in self.others:
            if row := self._known[node].rows.get(pid) if node in self._known else None:
                return node, row
        return None

    def list_pids(self) -> set[int]:
        """Return the PIDs of all foreign processes."""
        return {pid for node in self.others & self._known.keys() for pid in self._known[node].rows}

    def shift_of(self, node: int) -> int:
        """Return by how many ticks `node` was booted after this one; negative for before."""
        return round((self._known[node].booted - boot_time()) * HZ)

    async def refresh(self) -> None:
        """Update the table, and pass the changed PIDs to `on_change` before returning."""
        if self._refreshing is None:
            if time.monotonic() - self._asked < FRESH_S:
                return
            self._refreshing = self._begin_refresh(0)
        # A cancelled caller must not cancel the request that other callers wait for.
        await asyncio.shield(self._refreshing)

    async def refresh_since(self, moment_s: float) -> None:
        """Like `refresh`, but the table then shows all that has happened before a moment."""
        while self._began < moment_s:
            self._refreshing = self._refreshing or self._begin_refresh(0, afresh=True)
            await asyncio.shield(self._refreshing)
            await asyncio.sleep(0)  # lets _end_refresh run
        await self.refresh()

    async def refresh_sparingly(self, thread: int) -> None:
        """Like `refresh`, but a thread that has waited then goes on for twice as long."""
        began = time.monotonic()
        if began < self._spared.get(thread, 0.0):
            return
        await self.refresh()
        now = time.monotonic()
        self._spared = {one: until for one, until in self._spared.items() if until > now}
        self._spared[thread] = now + 2 * min(now - began, SILENT_S)

    async def refresh_for(self, pid: int, thread: int) -> None:
        """Like `refresh_sparingly`, but the table then has process `pid`, however young it is.

        A program takes a PID file for stale if /proc lacks the PID.
        """
        while self._refreshing and not self.find(pid):
            await asyncio.shield(self._refreshing)
            await asyncio.sleep(0)  # lets _end_refresh run
        if self.find(pid):
            await self.refresh_sparingly(thread)
        else:
            self._refreshing = self._begin_refresh(pid)
            await self.refresh()

    def _begin_refresh(self, missed: int, *, afresh: bool = False) -> asyncio.Task[None]:
        if afresh:
            self._began = time.monotonic()
        task = asyncio.create_task(self._ask_all(ListRows("", 0, missed, afresh)))
        task.add_done_callback(self._end_refresh)
        return task

    def _end_refresh(self, _: asyncio.Task[None]) -> None:
        self._refreshing = None

    async def _ask_all(self, request: ListRows) -> None:
        changed: set[int] = set()
        for node in self._known.keys() - self.others:
            changed |= self._known.pop(node).rows.keys()
        for found in await asyncio.gather(*(self._ask(node, request) for node in self.others)):
            changed |= set(found)
        self._asked = time.monotonic()
        if changed:
            await self._on_change(changed)

    async def _ask(self, node: int, request: ListRows) -> Collection[int]:
        """Ask one node; return the PIDs of the changed processes."""
        known = self._known.get(node, _Known())
        request = dataclasses.replace(request, life=known.life, since=known.number)
        silent_s = SILENT_S * find_slack(len(self.others))
        try:
            parts, report = await self._ics.collect(node, request, Rows, silent_s)
        except (SsiError, TimeoutError) as error:
            reason = str(error) or f"no answer within {silent_s:.0f} s"
            logger.warning("node%d does not report its processes: %s", node, reason)
            return ()
        new = {row.pid: row for part in [*parts, report] for row in part.rows}
        gone = known.rows.keys() - new.keys() if report.whole else set(report.gone)
        remaining = {pid: row for pid, row in known.rows.items() if pid not in gone}
        self._known[node] = _Known(report.life, report.number, report.booted, remaining | new)
        return {pid for pid, row in new.items() if known.rows.get(pid) != row} | gone

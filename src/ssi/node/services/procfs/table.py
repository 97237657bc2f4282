# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's table of remote processes, updated from each node's reports (own.py)."""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import logging
import math
import time
from collections.abc import Awaitable, Callable, Collection, Iterator

from ssi.common.errors import SsiError
from ssi.common.nodes import find_slack
from ssi.node.base.processes import is_ending
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.state.view import NodeState
from ssi.node.services.procfs.movers import Movers
from ssi.node.services.procfs.rows import LastRows, ListRows, ProcRow, Rows

logger = logging.getLogger(__name__)

FRESH_S = 0.25
"""ssid does not repeat a request within this time, except for a process that the table lacks."""

SILENT_S = 2.0
"""A node that sends nothing for this long counts as silent, and keeps its old rows."""

_HAS_PROCESSES = {NodeState.UP, NodeState.SHUTDOWN}
"""The states of the silent nodes that a reader waits for."""

Candidate = tuple[float, int, ProcRow]
"""The last time at which a row is known to have been valid, the process's node, and the row."""


@dataclasses.dataclass(slots=True)
class _Known:
    """A node's last report."""

    life: str = ""
    number: int = 0
    asked_s: float = 0.0
    rows: dict[int, ProcRow] = dataclasses.field(default_factory=dict)
    moving: dict[int, Candidate] = dataclasses.field(default_factory=dict)


@dataclasses.dataclass(slots=True)
class _GracePeriod:
    """The time in which a thread that has waited for the nodes does not wait for them again."""

    start_s: float
    length_s: float
    highest_pid: int
    """The highest PID that the thread has looked at since its wait."""

    def is_over(self, now_s: float) -> bool:
        return now_s >= self.start_s + self.length_s


OnChange = Callable[[Collection[int]], Awaitable[None]]


class RemoteRows:
    """The rows of all other living nodes, and those of processes that are leaving this node."""

    def __init__(self, cluster: Cluster, ics: Ics, movers: Movers, on_change: OnChange) -> None:
        self._cluster = cluster
        self._ics = ics
        self._movers = movers
        self._on_change = on_change
        self._known: dict[int, _Known] = {}
        self._silent: set[int] = set()
        self._began = self._began_afresh = self._asked = 0.0
        """When the last round began, when the last with `afresh` began, and when one ended."""
        self._graces: dict[int, _GracePeriod] = {}
        """By thread."""
        self._refreshing: asyncio.Task[set[int]] | None = None

    @property
    def others(self) -> frozenset[int]:
        """The living nodes but this one."""
        return self._cluster.state.view.alive - {self._cluster.node}

    def find(self, pid: int) -> tuple[int, ProcRow] | None:
        """Return a process's node and newest row; None if the table lacks the process."""
        others = self.others
        reports = {node: known for node, known in self._known.items() if node in others}
        found = [
            (known.asked_s, node, known.rows[pid])
            for node, known in reports.items()
            if pid in known.rows
        ]
        if moving := list(self._find_moving(pid, reports.values())):
            # If all nodes were asked after a move's end, their own rows tell whether it exists.
            oldest_s = min((self._known.get(node, _Known()).asked_s for node in others), default=0)
            found += [one for one in moving if one[0] >= oldest_s]
        return max(found, key=lambda one: one[0])[1:] if found else None

    def _find_moving(self, pid: int, reports: Collection[_Known]) -> Iterator[Candidate]:
        yield from (known.moving[pid] for known in reports if pid in known.moving)
        if mover := self._movers.all.get(pid):
            if mover.ended_s is None:
                yield math.inf, mover.node, mover.row
            elif mover.node in self.others:
                yield mover.ended_s, mover.node, mover.row

    def list_pids(self) -> set[int]:
        """Return the PIDs for which `find` may have a row."""
        reports = (self._known[node] for node in self.others & self._known.keys())
        return set(self._movers.all).union(*((*known.rows, *known.moving) for known in reports))

    async def refresh(self) -> None:
        """Update the table, and pass the changed PIDs to `on_change` before returning."""
        if self._refreshing or time.monotonic() - self._asked >= FRESH_S:
            await self._join_round()

    async def refresh_since(self, moment_s: float) -> None:
        """Like `refresh`, but the table then shows all that has happened before a moment."""
        while self._began_afresh < moment_s:
            await self._join_round(afresh=True)
        await self.refresh()

    async def refresh_all(self, acted_s: float, thread: int, *, is_new: bool = False) -> None:
        """Like `refresh_since`, but wait until each silent node has answered or is dead.

        For a listing that `is_new`, the answers of a long round that began earlier are too old.
        Raises InterruptedError when `thread` is killed.
        """
        oldest_s = time.monotonic() - FRESH_S if is_new else 0.0
        await self.refresh_since(acted_s)
        while (awaited := self._list_awaited()) or self._began < oldest_s:
            if awaited:
                await _pause(thread)
            await self._join_round()

    async def refresh_sparingly(self, pid: int, thread: int) -> None:
        """Like `refresh`, but a thread that has waited skips refreshes for twice as long.

        That time starts again with each higher PID. On a slow cluster, `ps` would otherwise make
        all nodes scan all their processes for each process that it lists.
        """
        began = time.monotonic()
        if (grace := self._graces.get(thread)) and not grace.is_over(began):
            if pid > grace.highest_pid:
                grace.start_s, grace.highest_pid = began, pid
            return
        await self.refresh()
        now = time.monotonic()
        self._graces = {one: its for one, its in self._graces.items() if not its.is_over(now)}
        self._graces[thread] = _GracePeriod(now, 2 * (now - began), pid)

    async def refresh_for(self, pid: int, home: int, thread: int) -> None:
        """Like `refresh_sparingly`, but the table then has process `pid`, however new it is.

        Programs consider a PID file stale if /proc lacks the PID, so this waits for a silent node
        that may have the process. `home` is the node that knows where the process runs.
        """
        while self._refreshing and not self.find(pid):
            await self._join_round()
        if self.find(pid):
            await self.refresh_sparingly(pid, thread)
        while not self.find(pid):
            if self._refreshing:
                await self._join_round()
                continue
            named = await self._join_round(pid)
            awaited = self._list_awaited()
            if home in self._cluster.state.view.alive:
                awaited &= {home, *named}
            if self.find(pid) or not awaited:
                return
            await _pause(thread)

    def _list_awaited(self) -> set[int]:
        view = self._cluster.state.view
        return {node for node in self._silent if view.state_of(node) in _HAS_PROCESSES}

    async def _join_round(self, missed: int = 0, *, afresh: bool = False) -> set[int]:
        """Wait for the present round of requests, or else for a new one."""
        if self._refreshing is None:
            self._refreshing = asyncio.create_task(self._ask_all(ListRows("", 0, missed, afresh)))
        # A cancelled caller must not cancel the request that other callers wait for.
        return await asyncio.shield(self._refreshing)

    async def _ask_all(self, request: ListRows) -> set[int]:
        """Ask all nodes; return the nodes on which their ghosts place the missed process."""
        try:
            began, others = time.monotonic(), list(self.others)
            answers = await asyncio.gather(*(self._ask(node, request) for node in others))
            # Apply all together: a migrating process may be in both old and new rows.
            changed = set(self._movers.all)
            for node in self._known.keys() - self.others:
                known = self._known.pop(node)
                changed.update(known.rows, known.moving)
            reports = {node: one for node, one in zip(others, answers, strict=True) if one}
            for node, (parts, last) in reports.items():
                changed |= self._enter(node, parts, last, began)
            self._silent = set(others) - reports.keys()
            self._began, self._asked = began, time.monotonic()
            if request.afresh:
                self._began_afresh = began
            if changed:
                await self._on_change(changed)
            return {last.missed_on for _, last in reports.values() if last.missed_on}
        finally:
            self._refreshing = None

    async def _ask(self, node: int, request: ListRows) -> tuple[list[Rows], LastRows] | None:
        known = self._known.get(node, _Known())
        request = dataclasses.replace(request, life=known.life, since=known.number)
        silent_s = SILENT_S * find_slack(len(self.others))
        try:
            return await self._ics.collect(node, request, Rows, silent_s)
        except (SsiError, TimeoutError) as error:
            if node not in self._silent:
                reason = str(error) or f"no answer within {silent_s:.0f} s"
                logger.warning("node%d does not report its processes: %s", node, reason)
            return None

    def _enter(self, node: int, parts: list[Rows], last: LastRows, asked_s: float) -> set[int]:
        """Apply a node's report; return the PIDs of the changed processes."""
        known, now = self._known.get(node, _Known()), time.monotonic()
        new = {row.pid: row for part in [*parts, last] for row in part.rows}
        gone = known.rows.keys() - new.keys() if last.whole else set(last.gone)
        rows = {pid: row for pid, row in known.rows.items() if pid not in gone} | new
        moving = {
            one.row.pid: (now - one.age_s, one.node, one.row)
            for part in parts
            for one in part.moving
        }
        self._known[node] = _Known(last.life, last.number, asked_s, rows, moving)
        changed = {pid for pid, row in new.items() if known.rows.get(pid) != row}
        return changed.union(gone, known.moving, moving)


async def _pause(thread: int) -> None:
    """Wait before the next round. The kernel lets a killed reader exit only after an answer.

    A handled signal does not end the wait: programs treat an error as the end of the listing.
    """
    if thread and is_ending(thread):
        raise InterruptedError(errno.EINTR, "the reader has been killed")
    await asyncio.sleep(FRESH_S)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Pauses and resumes all nodes of a cluster, for a user, a snapshot or a debugger."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from ssi.common.errors import Busy, SsiError
from ssi.common.hostmessages import Resumed
from ssi.host.cluster.date import read_date
from ssi.host.cluster.supervisor.decisions.machine import Apply, on_pausers
from ssi.host.cluster.supervisor.decisions.state import State
from ssi.host.cluster.supervisor.hosts import Hosts
from ssi.host.cluster.supervisor.livenode import LiveNode
from ssi.host.remote.placement import MAIN

USER, SNAPSHOT, DEBUGGER = "`ssi pause`", "a snapshot", "`ssi gdb`"


class Pausing:
    """Keeps the cluster paused as long as anybody holds a pause.

    The first holder stops the kernels, and the last one resumes them; these changes never overlap.
    A pause that fails is undone, and leaves no holder.
    """

    def __init__(
        self, state: State, apply: Apply, nodes: Mapping[int, LiveNode], hosts: Hosts
    ) -> None:
        self._state = state
        self._apply = apply
        self._nodes = nodes
        self._hosts = hosts
        self._changing = asyncio.Lock()
        self._since_s = 0.0

    @property
    def _holders(self) -> frozenset[str]:
        return self._state.pausers

    def explain(self) -> str:
        """Return who has paused the cluster, or an empty string."""
        return f"paused by {' and '.join(sorted(self._holders))}" if self._holders else ""

    def refuse(self, *, unless: str = "") -> None:
        """Raise Busy if anybody other than `unless` holds a pause."""
        if self._holders - {unless}:
            hint = "run `ssi resume`" if self._holders == {USER} else None
            raise Busy(f"the cluster is {self.explain()}", hint=hint)

    async def hold(self, holder: str, spared: int = 0) -> None:
        """Pause all nodes but `spared`, which a debugger stops; return when they have stopped."""
        async with self._changing:
            is_first = not self._holders
            self._apply(on_pausers, self._holders | {holder})
            if is_first:
                self._since_s = read_date()
                local = (one for one in self._nodes.values() if one.host == MAIN)
                kernels = [one.virtual.process.group for one in local if one.number != spared]
                try:
                    await self._hosts.pause(kernels)
                except SsiError:
                    await self._resume()
                    raise

    async def release(self, holder: str) -> None:
        """Resume the nodes, unless somebody else still holds a pause."""
        async with self._changing:
            if self._holders == {holder}:
                await self._resume()
            self._apply(on_pausers, self._holders - {holder})

    async def _resume(self) -> None:
        message = Resumed(max(0.0, read_date() - self._since_s))
        for node in self._nodes.values():
            node.virtual.line.post(message)
        await self._hosts.resume()
        self._apply(on_pausers, frozenset())

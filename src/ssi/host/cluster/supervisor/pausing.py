# SPDX-License-Identifier: GPL-2.0-or-later
"""The pause of a whole cluster, for a user, a snapshot or a debugger."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping

from ssi.common.changes import Changes
from ssi.common.errors import Busy, SsiError
from ssi.common.hostmessages import Resumed
from ssi.host.cluster.supervisor.hosts import Hosts
from ssi.host.cluster.supervisor.member import Member
from ssi.host.far.placement import MAIN

USER, SNAPSHOT, DEBUGGER = "`ssi pause`", "a snapshot", "`ssi gdb`"


class Pausing:
    """The cluster stands still while it has a holder.

    The first holder stops the kernels, and the last one lets them go on; these changes never
    overlap. A pause that fails is undone, and leaves no holder.
    """

    def __init__(self, hosts: Hosts, members: Mapping[int, Member], changes: Changes) -> None:
        self._hosts = hosts
        self._members = members
        self._changes = changes
        self._changing = asyncio.Lock()
        self._since_s = 0.0
        self.holders: set[str] = set()

    def explain(self) -> str:
        """Return who has paused the cluster, or an empty string."""
        return f"paused by {' and '.join(sorted(self.holders))}" if self.holders else ""

    def refuse(self, *, unless: str = "") -> None:
        """Raise Busy if the cluster has another holder than `unless`."""
        if self.holders - {unless}:
            hint = "ssi resume" if self.holders == {USER} else None
            raise Busy(f"the cluster is {self.explain()}", hint=hint)

    async def wait_within(self, timeout_s: float, true: Callable[[], bool]) -> bool:
        """Wait as `Changes.wait_within` does, but leave the pauses out of the time."""
        read_clock = self._hosts.pauses.read_clock
        until_s = read_clock() + timeout_s
        while not await self._changes.wait_within(until_s - read_clock(), true):
            if read_clock() >= until_s:
                return False
            await self._changes.wait_for(lambda: not self.holders or true())
        return True

    async def hold(self, holder: str, spared: int = 0) -> None:
        """Return when all nodes but `spared`, which a debugger stops, stand still."""
        async with self._changing:
            is_first = not self.holders
            self.holders.add(holder)
            if is_first:
                self._since_s = time.time()
                near = (one for one in self._members.values() if one.host == MAIN)
                kernels = [one.virtual.process.group for one in near if one.number != spared]
                try:
                    await self._hosts.pause(kernels)
                except SsiError:
                    await self._resume()
                    raise
            self._changes.notify()

    async def release(self, holder: str) -> None:
        """Let the nodes go on, unless the cluster has another holder."""
        async with self._changing:
            if self.holders == {holder}:
                await self._resume()
            self.holders.discard(holder)

    async def _resume(self) -> None:
        message = Resumed(max(0.0, time.time() - self._since_s))
        for member in self._members.values():
            member.virtual.line.post(message)
        await self._hosts.resume()
        self.holders.clear()
        self._changes.notify()

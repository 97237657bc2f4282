# SPDX-License-Identifier: GPL-2.0-or-later
"""Groups and sessions that have members on other nodes, to which no ghost may lead any more.

A group's home finds the members through ghosts. When a body ends or moves on, its descendants may
stay. Their node then tells the group's home, which sends the group's signals there too, and gives
no new process the group's number. The home asks from time to time whether the members still exist.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import json
import os
from pathlib import Path

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.pids import origin_of, reserve
from ssi.node.process.bodies import Bodies
from ssi.node.process.caller import MAX_PID
from ssi.node.process.standins import StandIns
from ssi.node.smallfiles import read_text, replace_file

FILE = Path("/run/ssi/groups")
LOOK_S = 10.0


class Groups:
    """The numbers of this node's groups and sessions on other nodes, and the other way round."""

    def __init__(self, asking: Asking, ics: Ics, bodies: Bodies, stand_ins: StandIns) -> None:
        self._asking = asking
        self._bodies = bodies
        self._stand_ins = stand_ins
        self._used: dict[int, set[int]] = collections.defaultdict(set)
        """This node's numbers that each other node uses."""
        self._recent: dict[int, set[int]] = collections.defaultdict(set)
        """The numbers that each node has reported since this node last asked."""
        self._told: set[int] = set()
        """Foreign numbers whose homes know that this node uses them."""
        self._listings = 0
        """The number of this node's answers to homes, each of which may make a home forget."""
        self._changes = Changes()
        with contextlib.suppress(FileNotFoundError):
            self._used.update((node, set(used)) for node, used in json.loads(read_text(FILE)))
        bodies.on_end = self.report
        ics.serve("groups-used", self._answer_used)
        ics.serve("groups-list", self._answer_list)

    # -- on the members' node --------------------------------------------------------------------

    def _list_foreign(self) -> set[int]:
        """Return the foreign groups and sessions of the processes here that have no ghost."""
        skipped = self._stand_ins.pids | {body.pid for body in self._bodies.all}
        numbers: set[int] = set()
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            if origin_of(pid) and pid not in skipped:
                with contextlib.suppress(ProcessLookupError):
                    numbers.update((os.getpgid(pid), os.getsid(pid)))
        return {number for number in numbers if origin_of(number) not in {0, self._asking.node}}

    async def report(self) -> None:
        """Tell their homes of the groups and sessions that a body may have left behind."""
        new = self._list_foreign() - self._told
        for home in {origin_of(number) for number in new}:
            numbers = [number for number in new if origin_of(number) == home]
            # A home that is down asks after its return.
            with contextlib.suppress(SsiError):
                listings = self._listings
                await self._asking.ask(home, "groups-used", {"numbers": numbers})
                if listings == self._listings:
                    self._told.update(numbers)

    async def _answer_list(self, call: Call) -> Message:
        await self._bodies.ready.wait()
        used = self._list_foreign()
        self._told &= used
        self._listings += 1
        return {"numbers": [number for number in used if origin_of(number) == call.node]}

    # -- at home ---------------------------------------------------------------------------------

    def nodes_of(self, group: int) -> set[int]:
        """Return the nodes that have reported members of a group of this node."""
        return {node for node, used in self._used.items() if group in used}

    async def _answer_used(self, call: Call) -> Message:
        numbers = self._read_numbers(call.body)
        self._recent[call.node] |= numbers
        self._record(call.node, self._used[call.node] | numbers)
        return {}

    async def ask(self, node: int) -> None:
        """Learn which numbers of this node `node` uses now."""
        self._recent[node].clear()
        numbers: set[int] = set()
        with contextlib.suppress(SsiError):
            numbers = self._read_numbers(await self._asking.ask(node, "groups-list", {}))
        self._record(node, numbers | self._recent[node])

    async def run(self) -> None:
        """Free the numbers that other nodes no longer use, until cancelled."""
        while True:
            await self._changes.wait_for(lambda: any(self._used.values()))
            await asyncio.sleep(LOOK_S)
            await asyncio.gather(*(self.ask(node) for node, used in self._used.items() if used))

    def _read_numbers(self, message: Message) -> set[int]:
        numbers = wire.get_ints(message, "numbers", 1, MAX_PID)
        return {number for number in numbers if origin_of(number) == self._asking.node}

    def _record(self, node: int, numbers: set[int]) -> None:
        if numbers == self._used[node]:
            return
        self._used[node] = numbers
        saved = [(one, sorted(used)) for one, used in self._used.items()]
        replace_file(FILE, json.dumps(saved).encode())
        reserve(set().union(*self._used.values()))
        self._changes.tell()

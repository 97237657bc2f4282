# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's ends of FIFOs whose pipes are on other nodes: the home performs the calls."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno

from ssi.common import wire
from ssi.common.errors import SsiError
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.fifo.homes import Homes
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.porter.frames import Kind, Lead
from ssi.node.porter.kept import MAX_END, FarEnd, FarEnds
from ssi.node.porter.porter import Porter
from ssi.node.process.device import HERE, Wanted
from ssi.node.state.objects import Home, Table, check_name
from ssi.node.state.state import State
from ssi.node.tasks import Tasks

LATE_S = 5.0
"""The lowest member claims a dead node's pipe that no node has claimed within this time."""


@dataclasses.dataclass(slots=True, eq=False)
class End(FarEnd):
    """An end of a foreign FIFO."""

    name: str
    flags: int
    closing: bool = False


class Ends(FarEnds[End]):
    """This node's ends of foreign FIFOs."""

    def __init__(self, homes: Homes, porter: Porter, asking: Asking, ics: Ics) -> None:
        super().__init__(Kind.FIFO, End, porter, asking, Lead.MOVES)
        self._homes = homes
        self._tasks = Tasks()
        ics.serve("fifo-ends", self._answer_ends)
        ics.serve("fifo-attached", self._answer_attached)

    # -- opening and closing ---------------------------------------------------------------------

    async def open(self, number: int, name: str, flags: int) -> int:
        """Return a handle, or HERE if the kernel's own pipe is to be opened; raises OSError."""
        if end := self._find_opened(number):
            return self._handle(end)
        return await self._insist(number, self._homes, lambda: self._try_open(number, name, flags))

    async def _try_open(self, number: int, name: str, flags: int) -> int | None:
        """Return the handle, or HERE; None if the caller should retry."""
        home = await self._homes.claim(name, errno.ENFILE)
        if home == self._homes.own and self._homes.stays_here(name):
            self._homes.enter(name, number)
            return HERE
        if home is None or home == self._homes.own:
            return None
        words = {"name": name, "flags": flags}
        if (answer := await self._ask(number, home.node, "fifo-open", words)) is None:
            return None
        home = Home(home.node, wire.get_text(answer, "boot"))
        named = wire.get_int(answer, "end", 1, MAX_END)
        return self._handle(self._add(number, home, named, name, flags))

    async def cancel(self, wanted: Wanted) -> None:
        """Cancel a pending open."""
        if (node := self._opening.get(wanted.number)) is None:
            return
        self._given_up.add(wanted.number)
        if node:
            with contextlib.suppress(SsiError):
                await self._asking.ask(node, "fifo-cancel", {"number": wanted.number})

    async def close(self, handle: int) -> None:
        """Close the end after its last descriptor, and wait for the close."""
        if end := self._find(handle):
            end.closing = True
            await self._porter.close(end.home.owner, Kind.FIFO, end.end)
            self._forget(end)

    def end_pipe(self, number: int, name: str, opens: int) -> None:
        """Record that the kernel's own pipe is gone, which served `opens` opens."""
        self._homes.leave(name, number, opens)

    # -- after the death of a home ---------------------------------------------------------------

    def hear_changes(self, before: State, now: State) -> None:
        """Claim a dead node's FIFOs: at once if used here, else later as the lowest member."""
        homeless = self._homes.list_homeless()
        for name in homeless & {end.name for end in self}:
            self._tasks.spawn(self._claim(name))
        if homeless and now.view.alive != before.view.alive:
            self._tasks.spawn(self._claim_rest())

    async def _claim(self, name: str) -> None:
        with contextlib.suppress(OSError):
            await self._homes.claim(name)

    async def _claim_rest(self) -> None:
        await asyncio.sleep(LATE_S)
        if self._homes.is_lowest():
            for name in self._homes.list_homeless():
                await self._claim(name)

    async def _answer_ends(self, call: Call) -> Message:
        """List this node's ends of a FIFO for the node that takes over from a dead home."""
        name = check_name(Table.FIFO, wire.get_text(call.body, "name"))
        boot = wire.get_text(call.body, "boot")
        ends = [
            {"serial": end.serial, "flags": end.flags}
            for end in self
            if end.name == name and not end.closing and end.home.boot != boot
        ]
        return {"ends": ends}

    async def _answer_attached(self, call: Call) -> Message:
        """Record the ends' new home; return the ends that were closed meanwhile."""
        boot, closed = wire.get_text(call.body, "boot"), []
        for one in wire.get_objects(call.body, "ends"):
            named = wire.get_int(one, "end", 1, MAX_END)
            end = self._find(wire.get_int(one, "serial", 1, MAX_END))
            if end is None or end.closing:
                closed.append(named)
                continue
            end.home, end.end = Home(call.node, boot), named
            self._save(end)
            self._lead(end)
        return {"closed": closed}

# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's pipes that other nodes use; the porter holds their ends."""

from __future__ import annotations

import collections
import contextlib
import errno
import os

from ssi.common import wire
from ssi.common.errors import NodeLost
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.fifo.homes import Homes
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.porter.frames import Flag, Frame, Kind, Operation, Type
from ssi.node.porter.kept import MAX_END
from ssi.node.porter.porter import Porter
from ssi.node.rootfiles import pack_name, read_name
from ssi.node.state.objects import Table, check_name
from ssi.node.tasks import Tasks

MAX_NUMBER = 2**60 - 1
MAX_WORD = 2**32 - 1
GATHERED = 1 << 62
"""Set in the id of an order for an end that was open before."""

FLAGS = os.O_ACCMODE | os.O_NONBLOCK


class Pipes:
    """This node's pipes that other nodes use."""

    def __init__(self, homes: Homes, porter: Porter, asking: Asking, ics: Ics) -> None:
        self._homes = homes
        self._porter = porter
        self._asking = asking
        self._opening: collections.Counter[str] = collections.Counter()
        self._gathering: set[str] = set()
        self._tasks = Tasks()
        homes.is_used = self._is_used
        porter.on_close[Kind.FIFO] = lambda end: homes.look(read_name(end.about))
        ics.serve("fifo-open", self._answer_open)
        ics.serve("fifo-cancel", self._answer_cancel)

    def _is_used(self, name: str) -> bool:
        if not self._porter.is_told or self._opening[name]:
            return True
        packed = pack_name(name)
        return any(
            end.kind is Kind.FIFO and end.about == packed for end in self._porter.ends.values()
        )

    # -- requests of other nodes -----------------------------------------------------------------

    async def _open(self, node: int, number: int, name: str, flags: int, how: int = 0) -> int:
        """Return a new end for a node, or a negative errno."""
        wish = Frame(
            Type.CALL, Kind.FIFO, Operation.OPEN, how, value=flags & FLAGS, data=pack_name(name)
        )
        return (await self._porter.do(self._porter.owner(node), number, wish)).result

    async def _answer_open(self, call: Call) -> Message:
        name = check_name(Table.FIFO, wire.get_text(call.body, "name"))
        number = wire.get_int(call.body, "number", 0, MAX_NUMBER)
        flags = wire.get_int(call.body, "flags", 0, MAX_WORD)
        if not self._homes.stays_here(name) or self._homes.give_up(name):
            return {"again": True}
        self._opening[name] += 1
        try:
            end = await self._open(call.node, number, name, flags)
        finally:
            self._opening[name] -= 1
            self._homes.look(name)
        error = errno.ENOENT if end == -errno.ESTALE else max(0, -end)
        return {"again": False, "error": error, "end": end, "boot": self._homes.own.boot}

    async def _answer_cancel(self, call: Call) -> Message:
        number = wire.get_int(call.body, "number", 0, MAX_NUMBER)
        self._porter.cancel(self._porter.owner(call.node), Kind.FIFO, number)
        return {}

    # -- deaths ----------------------------------------------------------------------------------

    def hear_changes(self) -> None:
        """Take over the FIFOs whose new home is this node."""
        for name in self._homes.list_gathering() - self._gathering:
            self._gathering.add(name)
            self._tasks.spawn(self._gather(name))

    async def _gather(self, name: str) -> None:
        """Reopen all nodes' ends of a FIFO here, before any node resumes its calls."""
        try:
            nodes = sorted(self._asking.alive)
            opened = {node: await self._open_for(node, name) for node in nodes}
            for node, ends in opened.items():
                await self._attach(node, ends)
            await self._homes.settle(name)
        finally:
            self._gathering.discard(name)
            self._homes.look(name)

    async def _open_for(self, node: int, name: str) -> list[Message]:
        ends = []
        with contextlib.suppress(NodeLost):
            words = {"name": name, "boot": self._homes.own.boot}
            answer = await self._asking.ask(node, "fifo-ends", words)
            for one in wire.get_objects(answer, "ends"):
                serial = wire.get_int(one, "serial", 1, MAX_END)
                flags = wire.get_int(one, "flags", 0, MAX_WORD)
                end = await self._open(node, GATHERED | serial, name, flags, Flag.STANDS)
                if end > 0:
                    ends.append({"serial": serial, "end": end})
        return ends

    async def _attach(self, node: int, ends: list[Message]) -> None:
        with contextlib.suppress(NodeLost):
            words = {"boot": self._homes.own.boot, "ends": ends}
            answer = await self._asking.ask(node, "fifo-attached", words)
            for end in wire.get_ints(answer, "closed", 1, MAX_END):
                await self._porter.close_for(self._porter.owner(node), Kind.FIFO, end)

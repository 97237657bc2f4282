# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's decisions about this node's queues that other nodes use.

The porter attaches a queue's snapshot to its answers to foreign callers. A local process's call
waits until the snapshot has reached the witness, the next member.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
from collections.abc import Mapping, Set
from urllib.parse import unquote_to_bytes

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.porter.frames import Flag, Frame, Kind, Operation, Type
from ssi.node.porter.heirs import Heirs
from ssi.node.porter.porter import LOST, Porter
from ssi.node.porter.snapshots import Snapshots
from ssi.node.process.caller import Caller
from ssi.node.queues.homes import Homes, queue_name
from ssi.node.state.objects import Home, Table, check_name
from ssi.node.tasks import Tasks

logger = logging.getLogger(__name__)

MAX_NUMBER = 2**60 - 1
MAX_WORD = 2**32 - 1


class Own:
    """This node's queues that other nodes use."""

    def __init__(
        self, homes: Homes, porter: Porter, snapshots: Snapshots, heirs: Heirs, ics: Ics
    ) -> None:
        self._homes = homes
        self._porter = porter
        self._snapshots = snapshots
        self._heirs = heirs
        self._witness: Home | None = None
        self._alive: set[int] = set()
        self._telling: dict[int, asyncio.Task[None]] = {}
        """The task that is sending a snapshot to the witness, by the queue's inode."""
        self._next: dict[int, asyncio.Task[None]] = {}
        """The next such task, for the callers that have arrived meanwhile."""
        self._tasks = Tasks()
        porter.on_removal[Kind.QUEUE] = self._hear_removal
        ics.serve("queue-open", self._answer_open)

    # -- other nodes -----------------------------------------------------------------------------

    async def _answer_open(self, call: Call) -> Message:
        number = wire.get_int(call.body, "number", 0, MAX_NUMBER)
        name = check_name(Table.QUEUE, wire.get_text(call.body, "name"))
        flags = wire.get_int(call.body, "flags", 0, MAX_WORD)
        caller = Caller.load(wire.get_object(call.body, "caller"))
        if not self._homes.is_here(name):
            return {"again": True}
        if flags & os.O_CREAT and flags & os.O_EXCL and self._homes.exists(name):
            return {"again": False, "error": errno.EEXIST}
        wish = Frame(
            Type.CALL, Kind.QUEUE, Operation.OPEN, value=flags & os.O_ACCMODE,
            data=caller.pack() + unquote_to_bytes(name),
        )  # fmt: skip
        opened = await self._porter.do(self._porter.owner(call.node), number, wish)
        if opened is LOST:
            return {"again": True}
        if opened.result == -errno.ENOENT and flags & os.O_CREAT:
            # A process is about to create the queue, or has removed the queue.
            await self._homes.look(name)
            return {"again": True}
        if opened.result < 0:
            return {"again": False, "error": -opened.result}
        about = wire.put_bytes(opened.data)
        end = {"end": opened.result, "about": about, "boot": self._homes.own.boot}
        return {"again": False, "error": 0, **end}

    def _hear_removal(self, removal: Frame) -> None:
        self._tasks.spawn(self._remove(removal))

    async def _remove(self, removal: Frame) -> None:
        """Handle the removal of a queue or its name: the caller waits until all nodes know."""
        await self._homes.look_at_names()
        if (await self._look(removal.end, is_inode=False)).result < 0:
            await self._heirs.forget(removal.end)
        self._porter.clear(removal)

    async def take(self, dead: list[Home]) -> Mapping[Table, Set[str]]:
        """Recreate the queues of dead nodes; return the names that are now here."""
        await self._homes.mount()
        moving = {name for name, home in self._homes.all.items() if home in dead}
        made: set[str] = set()
        # Newest first: a killed porter may have left an older snapshot with the same name.
        for one in await self._heirs.gather(*dead):
            name = queue_name(one.name)
            if await self._heirs.make(one, int(name in moving - made)):
                made.add(name)
            else:
                await self._heirs.forget(one.object)
        logger.info("%d of the queues of %s are here now", len(made), [one.node for one in dead])
        # The previous ssid may have recreated some of the queues.
        return {Table.QUEUE: {name for name in moving if self._homes.exists(name)}}

    # -- this node's own processes ---------------------------------------------------------------

    async def _look(self, number: int, *, is_inode: bool) -> Frame:
        wish = Frame(
            Type.CALL, Kind.QUEUE, Operation.LOOK, value=int(is_inode), result=number
        )  # fmt: skip
        return await self._porter.do_own(wish)

    async def tell_change(self, inode: int) -> None:
        """Return when the witness knows a local process's change to a queue.

        The porter takes the snapshot after this call begins; concurrent callers share one snapshot.
        """
        if inode not in self._next:
            self._next[inode] = asyncio.get_running_loop().create_task(self._follow(inode))
        await asyncio.shield(self._next[inode])

    async def _follow(self, inode: int) -> None:
        if before := self._telling.get(inode):
            with contextlib.suppress(Exception):
                await before
        self._telling[inode] = self._next.pop(inode)
        try:
            await self._tell_witness((await self._look(inode, is_inode=True)).snapshot)
        finally:
            del self._telling[inode]

    async def _tell_witness(self, snapshot: bytes) -> None:
        keep = Frame(Type.CALL, Kind.QUEUE, Operation.KEEP, Flag.FORGOTTEN, data=snapshot)
        while snapshot and (witness := self._homes.witness):
            if (await self._porter.ask(witness.owner, keep)).result >= 0:
                return
            await self._homes.wait_change()

    def hear_changes(self) -> None:
        """Send all snapshots to the witness if the witness is new or a node has died.

        The dead node may have had the only current snapshot of a queue.
        """
        alive = set(self._homes.others)
        if self._homes.witness != self._witness or self._alive - alive:
            self._witness = self._homes.witness
            self._tasks.spawn(self._tell_all())
        self._alive = alive

    async def _tell_all(self) -> None:
        for number in self._snapshots.list_copied():
            await self._tell_witness((await self._look(number, is_inode=False)).snapshot)

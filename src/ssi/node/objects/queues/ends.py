# SPDX-License-Identifier: GPL-2.0-or-later
"""Descriptors of this node's processes whose queues are on other nodes.

The porter forwards their operations to the home. ssid opens and removes queues, follows a queue to
the heir when its home dies, and notifies the processes that called mq_notify.
"""

from __future__ import annotations

import dataclasses
import errno
import os

from ssi.node.base.caller import read_caller
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.objects import Home
from ssi.node.objects.queues.homes import Homes, queue_name
from ssi.node.objects.queues.notifications import Note, read_note
from ssi.node.objects.queues.own import OpenQueue, Own
from ssi.node.porter.frames import Flag, Frame, Kind, Operation, RouteFlag, Type
from ssi.node.porter.opened import FarEnd, FarEnds
from ssi.node.porter.porter import Porter
from ssi.node.process.device import HERE, QueueAnswer, Wanted

AWAIT = 1 << 58
"""Set in the number of a request's follow-up call."""


@dataclasses.dataclass(slots=True, eq=False)
class End(FarEnd):
    """An end of a foreign queue."""

    about: bytes
    """The queue's attributes for the kernel."""
    note: Note | None = None
    """The process to notify (notifications.py)."""


class Ends(FarEnds[End]):
    """This node's ends of foreign queues."""

    def __init__(self, homes: Homes, own: Own, porter: Porter, rpc: Rpc) -> None:
        super().__init__(Kind.QUEUE, End, porter, rpc, RouteFlag.MOVES)
        self._homes = homes
        self._own = own
        self._asked: dict[int, int] = {}
        """Nodes that the porter has asked for a request: their porters remember the answer."""
        self._tasks = Tasks()

    def take_over(self) -> None:
        """Resume the notifications that were pending under the previous ssid."""
        for end in self:
            if end.note:
                self._tasks.spawn(self._await_note(end, end.note))

    def on_change(self) -> None:
        """Send the queues' current homes to the porter."""
        for end in self:
            self._follow(end)

    def _follow(self, end: End) -> None:
        home = self._homes.follow(end.home)
        if home is None:
            self._porter.remove_route(self._handle(end))
            return
        if home != end.home:
            end.home = home
            self._save(end)
        self._route(end)

    async def _do(self, end: End, number: int, operation: Operation, value: int = 0) -> int:
        """Perform an operation at the queue's home or its heir; return the result."""
        frame = Frame(Type.CALL, Kind.QUEUE, operation, Flag.KEPT, value=value, end=end.end)
        while home := self._homes.follow(end.home):
            if self._homes.is_alive(home):
                result = await self._ask_porter(home, number, frame)
                if self._homes.is_alive(home):
                    return result
            await self._homes.wait_change()
        return -errno.EIO

    async def _ask_porter(self, home: Home, number: int, frame: Frame) -> int:
        self._asked[number] = home.owner
        return (await self._porter.ask(home.owner, frame, number)).result

    # -- names -----------------------------------------------------------------------------------

    async def open(self, wanted: Wanted, name: bytes, flags: int) -> QueueAnswer:
        """Return a handle, or HERE if the kernel is to find or make the queue; raises OSError."""
        if end := self._find_opened(wanted.number):
            return QueueAnswer(self._handle(end), end.about)
        return await self._insist(
            wanted.number, self._homes, lambda: self._try_open(wanted, queue_name(name), flags)
        )

    async def _try_open(self, wanted: Wanted, name: str, flags: int) -> QueueAnswer | None:
        """Return the answer; None if the caller should retry."""
        makes = bool(flags & os.O_CREAT)
        home = self._homes.find(name)
        if home is None and makes:
            home = await self._homes.claim(name)
        if home is None and self._homes.is_moving(name):
            return None
        if home is None or home == self._homes.own:
            if makes:
                self._homes.let_make(name)
            return QueueAnswer(HERE)
        request = OpenQueue(wanted.number, name, flags, read_caller(wanted.thread))
        if (opened := await self._ask(wanted.number, home.node, request)) is None:
            return None
        home = Home(home.node, opened.boot)
        # A node that uses a queue keeps a snapshot.
        fetch = Frame(Type.CALL, Kind.QUEUE, Operation.LOOK, Flag.FORGOTTEN, end=opened.result)
        if (await self._porter.ask(home.owner, fetch)).result < 0:
            return None
        end = self._add(wanted.number, home, opened.result, opened.about)
        return QueueAnswer(self._handle(end), end.about)

    async def unlink(self, wanted: Wanted, name: bytes) -> None:
        """Remove a name that this kernel does not have; raises OSError."""
        known = queue_name(name)
        if self._homes.is_here(known) and not self._homes.exists(known):
            raise FileNotFoundError(errno.ENOENT, "no such queue")
        await self._unlink(wanted.number, wanted.thread, name)

    async def remove(self, number: int, thread: int, name: bytes) -> None:
        """Remove a name, wherever the queue is; raises OSError."""
        await self._unlink(number, thread, name)
        await self.settle(number)

    async def _unlink(self, number: int, thread: int, name: bytes) -> None:
        known, asked = queue_name(name), False
        data = read_caller(thread).pack() + name
        frame = Frame(Type.CALL, Kind.QUEUE, Operation.UNLINK, Flag.KEPT, data=data)
        while (home := self._homes.find(known)) or self._homes.is_moving(known):
            if home:
                result = await self._ask_porter(home, number, frame)
                if self._homes.is_alive(home):
                    if result < 0 and not (result == -errno.ENOENT and asked):
                        raise OSError(-result, os.strerror(-result))
                    return
            asked = asked or home is not None
            await self._homes.wait_change()
        # If a home was asked, that home removed the name and died before answering, or the queue
        # died with the home.
        if not asked:
            raise FileNotFoundError(errno.ENOENT, "no such queue")

    async def end_making(self, name: bytes) -> None:
        """Record that a process which `open` let create a queue has finished its attempt."""
        await self._homes.end_making(queue_name(name))

    async def end_name(self, name: bytes) -> None:
        """Release a name that this kernel has removed; return when all nodes know."""
        await self._homes.release_if_gone(queue_name(name))

    async def replicate_change(self, inode: int) -> None:
        """Return when another node has a current snapshot of a local queue."""
        await self._own.replicate_change(inode)

    async def close(self, handle: int) -> None:
        """Close the end after its last descriptor, and wait for the close."""
        if end := self._find(handle):
            await self._do(end, end.number | AWAIT, Operation.CLOSE)
            await self.settle(end.number | AWAIT)
            self._forget(end)

    async def cancel(self, wanted: Wanted) -> None:
        """Cancel a pending request."""
        if wanted.number in self._opening:
            self._given_up.add(wanted.number)
        elif owner := self._asked.get(wanted.number):
            self._porter.cancel_there(owner, Kind.QUEUE, wanted.number)

    async def settle(self, number: int) -> None:
        """Let the home forget a request's answer, which the kernel has received."""
        if owner := self._asked.pop(number, 0):
            self._porter.forget_there(owner, Kind.QUEUE, number)

    # -- being notified --------------------------------------------------------------------------

    async def notify(self, wanted: Wanted, event: bytes | None) -> int:
        """Have the caller notified of the next message, or (None) no longer; return the result."""
        end = self._find(wanted.handle)
        if end is None:
            return -errno.EIO
        note = read_note(event, wanted.thread, wanted.number | AWAIT) if event else None
        result = await self._do(end, wanted.number, Operation.NOTIFY, int(note is not None))
        if note and result == 0 and end.note != note:
            end.note = note
            self._save(end)
            self._tasks.spawn(self._await_note(end, note))
        return result

    async def _await_note(self, end: End, note: Note) -> None:
        comes = await self._do(end, note.number, Operation.AWAIT) == 1
        if end.note == note:
            # Clear the note first: notifying twice would be worse than never.
            end.note = None
            if end in self:
                self._save(end)
            note.notify(comes=comes)
        await self.settle(note.number)

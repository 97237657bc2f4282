# SPDX-License-Identifier: GPL-2.0-or-later
"""Descriptors of this node's processes whose queues are on others.

The porter has done there what is done to them. This daemon opens and removes them, follows those
whose node dies to its heir, and notifies whoever wants that.
"""

from __future__ import annotations

import dataclasses
import errno
import os

from ssi.common import wire
from ssi.node.asking import Asking
from ssi.node.porter.frames import Flag, Frame, Kind, Lead, Operation, Type
from ssi.node.porter.kept import MAX_END, FarEnd, FarEnds
from ssi.node.porter.porter import Porter
from ssi.node.process.caller import read_caller
from ssi.node.process.device import HERE, QueueAnswer, Wanted
from ssi.node.queues.homes import Homes, queue_name
from ssi.node.queues.notes import Note, read_note
from ssi.node.queues.own import Own
from ssi.node.state.objects import Home
from ssi.node.tasks import Tasks

AWAIT = 1 << 58
"""Set in the number of what follows from a request."""


@dataclasses.dataclass(slots=True, eq=False)
class End(FarEnd):
    """One of them."""

    about: str
    """What the kernel is told of it."""
    note: Note | None = None
    """Who is to be notified (notes.py)."""


class Ends(FarEnds[End]):
    """All of this node."""

    def __init__(self, homes: Homes, own: Own, porter: Porter, asking: Asking) -> None:
        super().__init__(Kind.QUEUE, End, porter, asking, Lead.MOVES)
        self._homes = homes
        self._own = own
        self._asked: dict[int, int] = {}
        """Nodes that the porter has asked for a request: their porters remember the answer."""
        self._tasks = Tasks()

    def take_over(self) -> None:
        """Notify whom the daemon before this one would have."""
        for end in self:
            if end.note:
                self._tasks.spawn(self._await_note(end, end.note))

    def hear_changes(self) -> None:
        """Have the porter know where the queues are now."""
        for end in self:
            self._follow(end)

    def _follow(self, end: End) -> None:
        home = self._homes.follow(end.home)
        if home is None:
            self._porter.lead_nowhere(self._handle(end))
            return
        if home != end.home:
            end.home = home
            self._save(end)
        self._lead(end)

    async def _do(self, end: End, number: int, operation: Operation, value: int = 0) -> int:
        """Have the home do something, or who has taken its queues; return the result."""
        wish = Frame(Type.CALL, Kind.QUEUE, operation, Flag.KEPT, value=value, end=end.end)
        while home := self._homes.follow(end.home):
            if self._homes.is_alive(home):
                result = await self._ask_porter(home, number, wish)
                if self._homes.is_alive(home):
                    return result
            await self._homes.wait_change()
        return -errno.EIO

    async def _ask_porter(self, home: Home, number: int, wish: Frame) -> int:
        self._asked[number] = home.owner
        return (await self._porter.ask(home.owner, wish, number)).result

    # -- names -----------------------------------------------------------------------------------

    async def open(self, wanted: Wanted, name: bytes, flags: int) -> QueueAnswer:
        """Return a handle, or HERE if the kernel is to look for it and make it; raises OSError."""
        if end := self._find_opened(wanted.number):
            return QueueAnswer(self._handle(end), wire.get_bytes({"about": end.about}, "about"))
        return await self._insist(
            wanted.number, self._homes, lambda: self._try_open(wanted, queue_name(name), flags)
        )

    async def _try_open(self, wanted: Wanted, name: str, flags: int) -> QueueAnswer | None:
        """Return the answer; None if it is to be tried again."""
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
        words = {"name": name, "flags": flags, "caller": read_caller(wanted.thread)}
        if (answer := await self._ask(wanted.number, home.node, "queue-open", words)) is None:
            return None
        home = Home(home.node, wire.get_text(answer, "boot"))
        named = wire.get_int(answer, "end", 1, MAX_END)
        # Who uses a queue has what it is.
        look = Frame(Type.CALL, Kind.QUEUE, Operation.LOOK, Flag.FORGOTTEN, end=named)
        if (await self._porter.ask(home.owner, look)).result < 0:
            return None
        end = self._add(wanted.number, home, named, wire.get_text(answer, "about"))
        return QueueAnswer(self._handle(end), wire.get_bytes(answer, "about"))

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
        wish = Frame(Type.CALL, Kind.QUEUE, Operation.UNLINK, Flag.KEPT, data=data)
        while (home := self._homes.find(known)) or self._homes.is_moving(known):
            if home:
                result = await self._ask_porter(home, number, wish)
                if self._homes.is_alive(home):
                    if result < 0 and not (result == -errno.ENOENT and asked):
                        raise OSError(-result, os.strerror(-result))
                    return
            asked = asked or home is not None
            await self._homes.wait_change()
        # Else its node has done so, and died before it said so; or the queue died with it.
        if not asked:
            raise FileNotFoundError(errno.ENOENT, "no such queue")

    async def end_making(self, name: bytes) -> None:
        """Whom `open` has let make a queue has tried to."""
        await self._homes.end_making(queue_name(name))

    async def end_name(self, name: bytes) -> None:
        """A name of this kernel was removed; return when all nodes know."""
        await self._homes.look(queue_name(name))

    async def tell_change(self, inode: int) -> None:
        """Return when other nodes know what one of this kernel's queues is now."""
        await self._own.tell_change(inode)

    async def close(self, handle: int) -> None:
        """The last descriptor is closed: it returns when the end is."""
        if end := self._find(handle):
            await self._do(end, end.number | AWAIT, Operation.CLOSE)
            await self.settle(end.number | AWAIT)
            self._forget(end)

    async def cancel(self, wanted: Wanted) -> None:
        """Have a request that is under way end soon."""
        if wanted.number in self._opening:
            self._given_up.add(wanted.number)
        elif owner := self._asked.get(wanted.number):
            self._porter.cancel_there(owner, Kind.QUEUE, wanted.number)

    async def settle(self, number: int) -> None:
        """Take it that the kernel has the answer to a request."""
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
            # Before it is told: twice would be worse than never.
            end.note = None
            if end in self:
                self._save(end)
            note.tell(comes=comes)
        await self.settle(note.number)

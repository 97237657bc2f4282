# SPDX-License-Identifier: GPL-2.0-or-later
"""The caller's side of remote POSIX message queues.

The I/O proxy forwards the operations on a descriptor to the owner node. ssid opens and removes
queues, follows a queue to its new owner when the owner node is lost, and notifies the processes
that called mq_notify.
"""

from __future__ import annotations

import dataclasses
import errno
import os
import struct

from ssi.common import uapi
from ssi.node.base.caller import read_caller
from ssi.node.base.fuse import FuseRequest, Op
from ssi.node.base.fusechannel import answer_by
from ssi.node.base.tasks import Tasks
from ssi.node.cluster.rpc import Rpc
from ssi.node.cluster.state.objects import Home
from ssi.node.ioproxy.frames import Flag, Frame, ObjectKind, ObjectOperation, RouteFlag, Type
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.ioproxy.opened import RemoteEnd, RemoteEnds
from ssi.node.objects.queues.homes import QueueHomes, queue_name
from ssi.node.objects.queues.notifications import Note, read_note
from ssi.node.objects.queues.own import OpenQueue, OwnQueues
from ssi.node.process.files.device import CONTROLLED, IOCTL, NAMES, OPEN, OPENED_HERE, RELEASE
from ssi.node.process.table.recovery import Recovery

AWAIT = 1 << 58
"""Set in the number of a request's follow-up call."""

_NO_ATTRIBUTES = bytes(uapi.mq_opened.size)


@dataclasses.dataclass(slots=True, eq=False)
class QueueEnd(RemoteEnd):
    """An end of a remote queue."""

    about: bytes
    """The queue's attributes for the kernel."""
    note: Note | None = None
    """The process to notify (notifications.py)."""


class QueueEnds(RemoteEnds[QueueEnd]):
    """This node's ends of remote queues."""

    def __init__(
        self, homes: QueueHomes, own: OwnQueues, io_proxy: IoProxy, rpc: Rpc, recovery: Recovery
    ) -> None:
        super().__init__(ObjectKind.QUEUE, QueueEnd, io_proxy, rpc, RouteFlag.MOVES)
        self._homes = homes
        self._own = own
        self._asked: dict[int, int] = {}
        """The node that was asked for each request. Its I/O proxy keeps the answer until
        `settle`."""
        self._tasks = Tasks()
        self.answer = answer_by(
            {
                Op.MQ_OPEN: self._open,
                Op.RELEASE: self._release,
                Op.IOCTL: self._notify,
                **dict.fromkeys(NAMES - {Op.MQ_OPEN}, self._serve_name),
            }
        )
        recovery.on_restart.append(self._on_restart)

    def _on_restart(self) -> None:
        """Resume the notifications that were pending under the previous ssid."""
        for end in self:
            if end.note:
                self._tasks.spawn(self._await_note(end, end.note))

    def on_change(self) -> None:
        """Send the queues' current owner nodes to the I/O proxy."""
        for end in self:
            self._follow(end)

    def _follow(self, end: QueueEnd) -> None:
        home = self._homes.follow(end.home)
        if home is None:
            self._io_proxy.remove_route(self._handle(end))
            return
        if home != end.home:
            end.home = home
            self._save(end)
        self._route(end)

    async def _do(
        self, end: QueueEnd, number: int, operation: ObjectOperation, value: int = 0
    ) -> int:
        """Perform an operation on the queue's current owner node; return the result."""
        frame = Frame(Type.CALL, ObjectKind.QUEUE, operation, Flag.KEPT, value=value, end=end.end)
        while home := self._homes.follow(end.home):
            if self._homes.is_alive(home):
                result = await self._ask_io_proxy(home, number, frame)
                if self._homes.is_alive(home):
                    return result
            await self._homes.wait_change()
        return -errno.EIO

    async def _ask_io_proxy(self, home: Home, number: int, frame: Frame) -> int:
        self._asked[number] = home.owner
        return (await self._io_proxy.ask(home.owner, frame, number)).result

    # -- names -----------------------------------------------------------------------------------

    async def _open(self, request: FuseRequest) -> bytes:
        """Open a remote queue, or have the kernel find or make the queue."""
        if end := self._find_opened(request.number):
            return self._pack_opened(end) + end.about
        flags, _ = OPEN.unpack_from(request.payload)
        name = queue_name(request.payload[OPEN.size :].removesuffix(b"\0"))
        return await self._insist(
            request.number, self._homes, lambda: self._try_open(request, name, flags)
        )

    async def _try_open(self, request: FuseRequest, name: str, flags: int) -> bytes | None:
        """Return the reply; None if the caller should retry."""
        makes = bool(flags & os.O_CREAT)
        home = self._homes.find(name)
        if home is None and makes:
            home = await self._homes.claim(name)
        if home is None and self._homes.is_moving(name):
            return None
        if home is None or home == self._homes.own:
            if makes:
                self._homes.let_make(name)
            return OPENED_HERE + _NO_ATTRIBUTES
        question = OpenQueue(request.number, name, flags, read_caller(request.pid))
        if (opened := await self._ask(request.number, home.node, question)) is None:
            return None
        home = Home(home.node, opened.boot)
        # A node that uses a queue keeps a replica.
        fetch = Frame(
            Type.CALL, ObjectKind.QUEUE, ObjectOperation.LOOK, Flag.FORGOTTEN, end=opened.result
        )
        if (await self._io_proxy.ask(home.owner, fetch)).result < 0:
            return None
        end = self._add(request.number, home, opened.result, opened.about)
        return self._pack_opened(end) + end.about

    async def _serve_name(self, request: FuseRequest) -> bytes:
        name = request.payload.removesuffix(b"\0")
        known = queue_name(name)
        match request.op:
            case Op.MQ_MADE:
                await self._homes.end_making(known)
            case Op.MQ_UNLINKED:
                await self._homes.release_if_gone(known)
            case Op.MQ_CHANGED:
                await self._own.replicate_change(*struct.unpack("=Q", request.payload))
            case Op.MQ_UNLINK:
                if self._homes.is_here(known) and not self._homes.exists(known):
                    raise FileNotFoundError(errno.ENOENT, "no such queue")
                await self._unlink(request.number, request.pid, name)
        return b""

    async def remove(self, number: int, thread: int, name: bytes) -> None:
        """Remove a name, wherever the queue is; raises OSError."""
        await self._unlink(number, thread, name)
        await self.settle(number)

    async def _unlink(self, number: int, thread: int, name: bytes) -> None:
        known, asked = queue_name(name), False
        data = read_caller(thread).pack() + name
        frame = Frame(Type.CALL, ObjectKind.QUEUE, ObjectOperation.UNLINK, Flag.KEPT, data=data)
        while (home := self._homes.find(known)) or self._homes.is_moving(known):
            if home:
                result = await self._ask_io_proxy(home, number, frame)
                if self._homes.is_alive(home):
                    if result < 0 and not (result == -errno.ENOENT and asked):
                        raise OSError(-result, os.strerror(-result))
                    return
            asked = asked or home is not None
            await self._homes.wait_change()
        # If an owner node was asked, it removed the name and was lost before it answered, or the
        # queue was lost with it.
        if not asked:
            raise FileNotFoundError(errno.ENOENT, "no such queue")

    async def _release(self, request: FuseRequest) -> bytes:
        """Close the end after its last descriptor, and wait for the close."""
        handle, _, _, _ = RELEASE.unpack_from(request.payload)
        if end := self._find(handle):
            await self._do(end, end.number | AWAIT, ObjectOperation.CLOSE)
            await self.settle(end.number | AWAIT)
            self._forget(end)
        return b""

    async def cancel(self, number: int) -> None:
        """Cancel a pending request."""
        if number in self._opening:
            self._given_up.add(number)
        elif owner := self._asked.get(number):
            self._io_proxy.cancel_there(owner, ObjectKind.QUEUE, number)

    async def settle(self, number: int) -> None:
        """Let the owner node forget a request's answer, which the kernel has received."""
        if owner := self._asked.pop(number, 0):
            self._io_proxy.forget_there(owner, ObjectKind.QUEUE, number)

    # -- being notified --------------------------------------------------------------------------

    async def _notify(self, request: FuseRequest) -> bytes:
        """Register the caller for a notification; a call without an event unregisters it."""
        handle, _, _, argument, given, _ = IOCTL.unpack_from(request.payload)
        start = IOCTL.size + uapi.mq_call.size
        event = request.payload[start : IOCTL.size + given] if argument else None
        end = self._find(handle)
        if end is None:
            raise OSError(errno.EIO, "the queue is not open")
        note = read_note(event, request.pid, request.number | AWAIT) if event else None
        result = await self._do(end, request.number, ObjectOperation.NOTIFY, int(note is not None))
        if result < 0:
            raise OSError(-result, os.strerror(-result))
        if note and result == 0 and end.note != note:
            end.note = note
            self._save(end)
            self._tasks.spawn(self._await_note(end, note))
        return CONTROLLED.pack(0, 0, 0, 0)

    async def _await_note(self, end: QueueEnd, note: Note) -> None:
        comes = await self._do(end, note.number, ObjectOperation.AWAIT) == 1
        if end.note == note:
            # Clear the note first: notifying twice would be worse than never.
            end.note = None
            if end in self:
                self._save(end)
            note.notify(comes=comes)
        await self.settle(note.number)

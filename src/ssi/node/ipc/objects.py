# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's decisions about this node's System V IPC objects."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import struct
import time
from collections.abc import Iterator, Mapping

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.ics.answering import Call as Question
from ssi.node.ics.ics import Ics
from ssi.node.ipc import wishes
from ssi.node.ipc.homes import MAX_ID, IpcHomes, key_name, object_name
from ssi.node.ipc.segments import Segments
from ssi.node.ipc.undoers import Undoers
from ssi.node.ipc.wishes import CREAT, EXCL, ROOT, SET, STAT, Kind
from ssi.node.porter.frames import Frame
from ssi.node.porter.frames import Kind as FrameKind
from ssi.node.porter.heirs import Heirs
from ssi.node.porter.porter import LOST, Porter
from ssi.node.process.caller import Caller
from ssi.node.process.listener import as_int
from ssi.node.state.objects import Home, Table
from ssi.node.tasks import Tasks

logger = logging.getLogger(__name__)

_UNDOER = struct.Struct("=II")

MAKING_S, THROUGH_S = 5.0, 0.1
"""The longest and the usual time that a process needs to create its object once let through."""


class Objects:
    """This node's System V IPC objects."""

    def __init__(
        self, homes: IpcHomes, porter: Porter, segments: Segments, heirs: Heirs,
        undoers: Undoers, ics: Ics,
    ) -> None:  # fmt: skip
        self._homes = homes
        self._porter = porter
        self._segments = segments
        self._heirs = heirs
        self._undoers = undoers
        self._making: dict[tuple[int, int], tuple[int, float]] = {}
        """By key: the local process that was let through to create the object, and the time."""
        self._leaving: set[tuple[int, int]] = set()
        """Keys whose objects are being removed."""
        self._removing: set[int] = set()
        self._tasks = Tasks()
        porter.on_removal[FrameKind.IPC] = self._hear_removal
        ics.serve("ipc-get", self._answer_get)
        ics.serve("ipc-memory", self._answer_memory)

    def _is_here(self, question: Question) -> bool:
        return wire.get_text(question.body, "boot") == self._homes.own.boot

    # -- keys ------------------------------------------------------------------------------------

    def let_make(self, kind: int, key: int, pid: int) -> bool:
        """Let a local process through to get or create the object of a key.

        Return False while the object is being removed.
        """
        if (kind, key) in self._leaving:
            return False
        now = time.monotonic()
        recent = {one: made for one, made in self._making.items() if made[1] > now - MAKING_S}
        self._making = {**recent, (kind, key): (pid, now)}
        return True

    def _is_made(self, kind: int, key: int) -> bool:
        """Tell whether a process that was let through may still be creating the object."""
        made = self._making.get((kind, key))
        return made is not None and time.monotonic() - made[1] < MAKING_S

    @contextlib.contextmanager
    def _holding(self, kind: int, key: int) -> Iterator[None]:
        """Let no process through to a key meanwhile."""
        self._leaving.add((kind, key))
        try:
            yield
        finally:
            self._leaving.discard((kind, key))

    async def _release(self, kind: Kind, key: int) -> None:
        """Release a key unless a new object has that key; call this within `_holding`."""
        _, when = self._making.get((kind, key), (0, 0.0))
        await asyncio.sleep(max(0.0, when + THROUGH_S - time.monotonic()))
        there = await self._porter.do_own(wishes.get(kind, key, 0, 0, ROOT))
        if there.result == -errno.ENOENT:
            await self._homes.keys.release(key_name(kind, key))

    async def _answer_get(self, question: Question) -> Message:
        if not self._is_here(question):
            return {"again": True}
        kind = Kind(wire.get_int(question.body, "kind", 0, max(Kind)))
        key = wire.get_int(question.body, "key", -(2**31), 2**31 - 1)
        size = wire.get_int(question.body, "size", -(2**31), 2**63 - 1)
        flags = wire.get_int(question.body, "flags", -(2**31), 2**31 - 1)
        caller = Caller.load(wire.get_object(question.body, "caller"))
        if not self._homes.keys.is_here(key_name(kind, key)) or (kind, key) in self._leaving:
            return {"again": True}
        wish = wishes.get(kind, key, size, flags & ~(CREAT | EXCL), caller)
        there = await self._porter.do_own(wish)
        if there is LOST:
            return {"again": True}
        if there.result == -errno.ENOENT and flags & CREAT:
            if not self._is_made(kind, key):
                # The claiming process never created the object, or ssid missed the removal.
                with self._holding(kind, key):
                    await self._release(kind, key)
            return {"again": True}
        exists = there.result != -errno.ENOENT and flags & CREAT and flags & EXCL
        return {"again": False, "result": -errno.EEXIST if exists else there.result}

    # -- memory ----------------------------------------------------------------------------------

    async def _answer_memory(self, question: Question) -> Message:
        """Perform IPC_STAT or IPC_SET on a segment that other kernels may have as well."""
        if not self._is_here(question):
            return {"lost": True}
        identifier = wire.get_int(question.body, "id", 0, MAX_ID)
        command = wire.get_int(question.body, "command", SET, STAT)
        caller = Caller.load(wire.get_object(question.body, "caller"))
        given = wire.get_bytes(question.body, "data")
        wish = wishes.control(Kind.MEMORY, identifier, command, caller, given)
        done = await self._porter.do_own(wish)
        data = done.data
        if done.result >= 0 and command == SET:
            await self._segments.tell_permissions(identifier)
        elif done.result >= 0:
            data = await self._segments.complete(identifier, data)
        return {"lost": done is LOST, "result": done.result, "data": wire.put_bytes(data)}

    # -- removal ---------------------------------------------------------------------------------

    def _hear_removal(self, removal: Frame) -> None:
        """Handle a removal: the caller waits until all nodes have forgotten the object."""
        if removal.end not in self._removing:
            self._removing.add(removal.end)
            self._tasks.spawn(self._remove(removal))

    async def _remove(self, removal: Frame) -> None:
        kind, identifier = wishes.split_end(removal.end)
        key = as_int(removal.value)
        made = self._making.get((kind, key))
        if made and (self._homes.own.owner, made[0]) == (removal.owner, removal.size):
            del self._making[kind, key]  # the removing process has finished its get call
        with self._holding(kind, key):
            if kind is Kind.MEMORY:
                await self._segments.hear_removal(identifier)
            if key:
                await self._release(kind, key)
        if kind is not Kind.MEMORY:
            await self._homes.remove(kind, identifier)
            await self._heirs.forget(removal.end)
        self._removing.discard(removal.end)
        self._porter.clear(removal)

    async def take(self, dead: list[Home]) -> Mapping[Table, list[str]]:
        """Recreate the objects of dead nodes; return the names of the objects now here."""
        keys, objects = [], []
        for one in await self._heirs.gather(*dead):
            if made := await self._heirs.make(one):
                undoers = list(_UNDOER.iter_unpack(made.data[: len(made.data) - made.kept]))
                await self._undoers.settle(undoers)
                kind, identifier = wishes.split_end(one.object)
                keys += [key_name(kind, made.result)] if made.result else []
                objects.append(object_name(kind, identifier))
        memory = await self._segments.take(dead)
        keys += [key_name(Kind.MEMORY, one.key) for one in memory if one.key]
        objects += [object_name(Kind.MEMORY, one.id) for one in memory]
        logger.info("%d IPC objects of %s are here now", len(objects), [one.node for one in dead])
        return {Table.KEY: keys, Table.MOVED: objects}

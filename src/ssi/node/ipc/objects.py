# SPDX-License-Identifier: GPL-2.0-or-later
"""This node's objects, in so far as this daemon decides what becomes of them."""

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
from ssi.node.ipc.places import MAX_ID, Places, key_name, object_name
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
"""How long one may take from being let through to having made its object, and usually takes."""


class Objects:
    """All of this node."""

    def __init__(
        self, places: Places, porter: Porter, segments: Segments, heirs: Heirs,
        undoers: Undoers, ics: Ics,
    ) -> None:  # fmt: skip
        self._places = places
        self._porter = porter
        self._segments = segments
        self._heirs = heirs
        self._undoers = undoers
        self._making: dict[tuple[int, int], tuple[int, float]] = {}
        """Keys whose objects processes of this node were let through to make: who, and when."""
        self._leaving: set[tuple[int, int]] = set()
        """Keys whose objects are being removed."""
        self._removing: set[int] = set()
        self._tasks = Tasks()
        porter.on_removal[FrameKind.IPC] = self._hear_removal
        ics.serve("ipc-get", self._answer_get)
        ics.serve("ipc-memory", self._answer_memory)

    def _is_here(self, question: Question) -> bool:
        return wire.get_text(question.body, "boot") == self._places.own.boot

    # -- keys ------------------------------------------------------------------------------------

    def let_make(self, kind: int, key: int, pid: int) -> bool:
        """Let a process of this node through to get the object of a key, or make it.

        False while that is being removed.
        """
        if (kind, key) in self._leaving:
            return False
        now = time.monotonic()
        recent = {one: made for one, made in self._making.items() if made[1] > now - MAKING_S}
        self._making = {**recent, (kind, key): (pid, now)}
        return True

    def _is_made(self, kind: int, key: int) -> bool:
        """Tell whether somebody who was let through may not have got through yet."""
        made = self._making.get((kind, key))
        return made is not None and time.monotonic() - made[1] < MAKING_S

    @contextlib.contextmanager
    def _holding(self, kind: int, key: int) -> Iterator[None]:
        """Let nobody through to a key meanwhile."""
        self._leaving.add((kind, key))
        try:
            yield
        finally:
            self._leaving.discard((kind, key))

    async def _release(self, kind: Kind, key: int) -> None:
        """Give a key up, unless somebody has made another object of it; nobody is let through."""
        _, when = self._making.get((kind, key), (0, 0.0))
        await asyncio.sleep(max(0.0, when + THROUGH_S - time.monotonic()))
        there = await self._porter.do_own(wishes.get(kind, key, 0, 0, ROOT))
        if there.result == -errno.ENOENT:
            await self._places.keys.release(key_name(kind, key))

    async def _answer_get(self, question: Question) -> Message:
        if not self._is_here(question):
            return {"again": True}
        kind = Kind(wire.get_int(question.body, "kind", 0, max(Kind)))
        key = wire.get_int(question.body, "key", -(2**31), 2**31 - 1)
        size = wire.get_int(question.body, "size", -(2**31), 2**63 - 1)
        flags = wire.get_int(question.body, "flags", -(2**31), 2**31 - 1)
        caller = Caller.load(wire.get_object(question.body, "caller"))
        if not self._places.keys.is_here(key_name(kind, key)) or (kind, key) in self._leaving:
            return {"again": True}
        wish = wishes.get(kind, key, size, flags & ~(CREAT | EXCL), caller)
        there = await self._porter.do_own(wish)
        if there is LOST:
            return {"again": True}
        if there.result == -errno.ENOENT and flags & CREAT:
            if not self._is_made(kind, key):
                # Somebody wanted to make it, and has not; or it is gone without our having heard.
                with self._holding(kind, key):
                    await self._release(kind, key)
            return {"again": True}
        exists = there.result != -errno.ENOENT and flags & CREAT and flags & EXCL
        return {"again": False, "result": -errno.EEXIST if exists else there.result}

    # -- memory ----------------------------------------------------------------------------------

    async def _answer_memory(self, question: Question) -> Message:
        """Say or set what a segment is, which other nodes' kernels may have as well."""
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
        """An object has been removed: whoever did that waits until nobody knows it any more."""
        if removal.end not in self._removing:
            self._removing.add(removal.end)
            self._tasks.spawn(self._remove(removal))

    async def _remove(self, removal: Frame) -> None:
        kind, identifier = wishes.split_end(removal.end)
        key = as_int(removal.value)
        made = self._making.get((kind, key))
        if made and (self._places.own.owner, made[0]) == (removal.owner, removal.size):
            del self._making[kind, key]  # whoever goes on to this has got through
        with self._holding(kind, key):
            if kind is Kind.MEMORY:
                await self._segments.hear_removal(identifier)
            if key:
                await self._release(kind, key)
        if kind is not Kind.MEMORY:
            await self._places.remove(kind, identifier)
            await self._heirs.forget(removal.end)
        self._removing.discard(removal.end)
        self._porter.clear(removal)

    async def take(self, dead: list[Home]) -> Mapping[Table, list[str]]:
        """Make those of dead nodes anew; return the names of what is here then."""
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

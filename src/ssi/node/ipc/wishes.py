# SPDX-License-Identifier: GPL-2.0-or-later
"""What this daemon wants done to objects, as the porter has it (native/porter/ipc.c)."""

from __future__ import annotations

import enum

from ssi.node.porter.frames import Flag, Frame, Operation, Type
from ssi.node.porter.frames import Kind as FrameKind
from ssi.node.process.caller import Caller

CREAT, EXCL = 0o1000, 0o2000
RMID, SET, STAT = 0, 1, 2

ROOT = Caller(1, (0, 0, 0), (0, 0, 0), ())
"""In whose name this daemon asks."""

_WORD = 2**32 - 1


class Kind(enum.IntEnum):
    """Of objects."""

    SEMAPHORES = 0
    QUEUE = 1
    MEMORY = 2


ANY = 3
"""In place of a kind: all objects of a range of identifiers."""


def end_of(kind: int, identifier: int) -> int:
    """Return what porters call an object."""
    return kind << 32 | identifier & _WORD


def split_end(end: int) -> tuple[Kind, int]:
    """Return its kind and its identifier."""
    return Kind(end >> 32), end & _WORD


def _wish(operation: Operation, end: int, caller: Caller, data: bytes, **fields: int) -> Frame:
    packed = caller.pack() + data
    return Frame(
        Type.CALL, FrameKind.IPC, operation, Flag.FORGOTTEN, end=end, data=packed, **fields
    )  # fmt: skip


def get(kind: Kind, key: int, size: int, flags: int, caller: Caller) -> Frame:
    """Return the wish to find the object of a key."""
    return _wish(Operation.GET, end_of(kind, key), caller, b"", value=flags, result=size)


def control(
    kind: Kind, identifier: int, command: int, caller: Caller = ROOT, data: bytes = b""
) -> Frame:
    """Return the wish for one of semctl() and its like."""
    return _wish(Operation.CONTROL, end_of(kind, identifier), caller, data, value=command)


def look(kind: Kind, identifier: int) -> Frame:
    """Return the wish to have a copy of an object."""
    return _wish(Operation.LOOK, end_of(kind, identifier), ROOT, b"")

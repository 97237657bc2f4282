# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds the frames for ssid's calls on System V IPC objects (native/ioproxy/ipc.c runs them)."""

from __future__ import annotations

import enum

from ssi.node.base.caller import ROOT, Caller
from ssi.node.ioproxy.frames import Flag, Frame, ObjectKind, ObjectOperation, Type

IPC_CREAT = 0o1000
IPC_EXCL = 0o2000
IPC_SET = 1
IPC_STAT = 2

_WORD = 2**32 - 1


class IpcKind(enum.IntEnum):
    """The kind of a System V IPC object."""

    SEMAPHORES = 0
    QUEUE = 1
    MEMORY = 2


ANY = 3
"""In place of a kind: all objects of a range of identifiers."""


def end_of(kind: int, identifier: int) -> int:
    """Return the I/O proxies' number for an object."""
    return kind << 32 | identifier & _WORD


def split_end(end: int) -> tuple[IpcKind, int]:
    """Return an object's kind and identifier."""
    return IpcKind(end >> 32), end & _WORD


def _build_call(
    operation: ObjectOperation, end: int, caller: Caller, data: bytes, **fields: int
) -> Frame:
    packed = caller.pack() + data
    return Frame(
        Type.CALL, ObjectKind.IPC, operation, Flag.FORGOTTEN, end=end, data=packed, **fields
    )


def get(kind: IpcKind, key: int, size: int, flags: int, caller: Caller) -> Frame:
    """Return the call that finds the object of a key."""
    return _build_call(
        ObjectOperation.GET, end_of(kind, key), caller, b"", value=flags, result=size
    )


def control(
    kind: IpcKind, identifier: int, command: int, caller: Caller = ROOT, data: bytes = b""
) -> Frame:
    """Return the call for semctl(), msgctl() or shmctl()."""
    return _build_call(
        ObjectOperation.CONTROL, end_of(kind, identifier), caller, data, value=command
    )


def fetch_replica(kind: IpcKind, identifier: int) -> Frame:
    """Return the call that fetches an object's replica."""
    return _build_call(ObjectOperation.LOOK, end_of(kind, identifier), ROOT, b"")

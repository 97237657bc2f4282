# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes name files of the root by their file handles, which no rename changes."""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
from collections.abc import Iterator

from ssi.common.errors import ProtocolError
from ssi.node.root import SYSROOT
from ssi.node.state.objects import Table, check_name

_NAME = struct.Struct("=II8I")
SIZE = _NAME.size


def read_name(data: bytes) -> str:
    """Return the name in a request of the kernel (struct file_name of native/porter/frame.h)."""
    if len(data) != SIZE:
        raise ProtocolError(f"a file handle of {len(data)} bytes")
    kind, count, *words = _NAME.unpack(data)
    name = "-".join([f"{kind:x}", *(f"{word:08x}" for word in words[:count])])
    return check_name(Table.FIFO, name)


def pack_name(name: str) -> bytes:
    """Return a name in the form that read_name reads."""
    kind, *words = (int(word, 16) for word in check_name(Table.FIFO, name).split("-"))
    return _NAME.pack(kind, len(words), *words, *([0] * (8 - len(words))))


@contextlib.contextmanager
def open_root() -> Iterator[int]:
    """Yield a descriptor of the root."""
    root = os.open(SYSROOT, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield root
    finally:
        os.close(root)


@contextlib.contextmanager
def open_name(name: str) -> Iterator[int]:
    """Yield a descriptor of a file of the root, by its file handle; raises OSError."""
    packed = pack_name(name)
    kind, words = struct.unpack_from("=II", packed)
    handle = struct.pack("=Ii", words * 4, kind) + packed[8:]
    libc = ctypes.CDLL(None, use_errno=True)
    with open_root() as root:
        file = libc.open_by_handle_at(root, handle, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    if file < 0:
        raise OSError(ctypes.get_errno(), "open_by_handle_at")
    try:
        yield file
    finally:
        os.close(file)

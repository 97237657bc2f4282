# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes name files of the root by their file handles, which no rename changes."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import stat
import struct

from ssi.common.errors import ProtocolError
from ssi.common.textfile import decode_text
from ssi.node.base.libc import LIBC, syscall
from ssi.node.base.smallfiles import closing_fd
from ssi.node.cluster.state.objects import Table, check_name
from ssi.node.userland.root import SYSROOT

_NAME = struct.Struct("=II8I")
SIZE = _NAME.size

_OPENAT2, _RESOLVE_IN_ROOT = 437, 0x10
MAX_CONFIGURATION = 1 << 20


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


def open_root() -> contextlib.AbstractContextManager[int]:
    """Return a context with a descriptor of the root."""
    return closing_fd(os.open(SYSROOT, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))


def open_handle(kind: int, handle: bytes, flags: int) -> int:
    """Return a descriptor of the root's file with this file handle; raises OSError."""
    packed = struct.pack("=Ii", len(handle), kind) + handle
    with open_root() as root:
        file: int = LIBC.open_by_handle_at(root, packed, flags | os.O_CLOEXEC)
    if file < 0:
        raise OSError(ctypes.get_errno(), "open_by_handle_at")
    return file


def open_name(name: str) -> contextlib.AbstractContextManager[int]:
    """Return a context with a descriptor of a file of the root, by its name; raises OSError."""
    kind, words, handle = struct.unpack("=II32s", pack_name(name))
    return closing_fd(open_handle(kind, handle[: words * 4], os.O_RDONLY | os.O_NONBLOCK))


def _open_in_root(path: str) -> contextlib.AbstractContextManager[int]:
    """Return a context with a descriptor of a path in which absolute links stay in the root."""
    how = struct.pack("=QQQ", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC, 0, _RESOLVE_IN_ROOT)
    with open_root() as root:
        while True:
            with contextlib.suppress(BlockingIOError):  # a rename has raced with ".."
                return closing_fd(syscall(_OPENAT2, root, os.fsencode(path), how, len(how)))


def read_configuration(path: str) -> str:
    """Return a text file of the root; empty if it is missing or a device. Raises OSError."""
    with contextlib.suppress(FileNotFoundError), _open_in_root(path) as file:
        status = os.fstat(file)
        if status.st_size > MAX_CONFIGURATION:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        if stat.S_ISREG(status.st_mode):
            return decode_text(os.read(file, status.st_size))
    return ""


def list_configuration(directory: str) -> list[str]:
    """Return the names in a directory of the root; none if it cannot be read."""
    with contextlib.suppress(OSError), _open_in_root(directory) as file:
        return os.listdir(file)
    return []

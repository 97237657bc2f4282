# SPDX-License-Identifier: GPL-2.0-or-later
"""Opens and reads files of the root file system from outside the user environment.

Nodes identify such files to each other by file handle, which a rename does not change.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import stat
import struct
import time
from pathlib import Path

from ssi.common import uapi
from ssi.common.errors import ProtocolError
from ssi.common.textfile import decode_text
from ssi.node.base.features import kernel_number
from ssi.node.base.libc import LIBC, syscall
from ssi.node.base.smallfiles import closing_fd
from ssi.node.cluster.state.objects import Table, check_name
from ssi.node.userland.root import SYSROOT

SIZE = uapi.file_handle.size

_SYS_OPENAT2 = 437
_RESOLVE_IN_ROOT = 0x10
MAX_CONFIGURATION = 1 << 20

FREES_S = 10.0

_AT_FDCWD = -100
_AT_SYMLINK_FOLLOW = 0x400
_MOST_BYTES = 128


class _Handle(ctypes.Structure):
    """The C library's struct file_handle."""

    _fields_ = (
        ("size", ctypes.c_uint),
        ("kind", ctypes.c_int),
        ("data", ctypes.c_ubyte * _MOST_BYTES),
    )


def identify(path: str, *, follow: bool = True) -> str:
    """Return the unique identity of a file; raises OSError. `follow`: of a link's target."""
    handle, mount = _Handle(size=_MOST_BYTES), ctypes.c_int()
    failed = LIBC.name_to_handle_at(
        _AT_FDCWD,
        os.fsencode(path),
        ctypes.byref(handle),
        ctypes.byref(mount),
        _AT_SYMLINK_FOLLOW if follow else 0,
    )
    if failed:
        raise OSError(ctypes.get_errno(), "no handle of a file", path)
    return f"{handle.kind}:{bytes(handle.data[: handle.size]).hex()}"


def read_name(data: bytes) -> str:
    """Return the name in a request of the kernel (struct ssi_file_handle)."""
    if len(data) != SIZE:
        raise ProtocolError(f"a file handle of {len(data)} bytes")
    kind, count, *words = uapi.file_handle.unpack(data)
    name = "-".join([f"{kind:x}", *(f"{word:08x}" for word in words[:count])])
    return check_name(Table.FIFO, name)


def pack_name(name: str) -> bytes:
    """Return a name in the form that read_name reads."""
    kind, *words = (int(word, 16) for word in check_name(Table.FIFO, name).split("-"))
    return uapi.file_handle.pack(kind, len(words), *words, *([0] * (8 - len(words))))


def open_root(top: Path = SYSROOT) -> contextlib.AbstractContextManager[int]:
    """Return a context with a descriptor of the root file system's top directory."""
    return closing_fd(os.open(top, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))


def open_handle(kind: int, handle: bytes, flags: int, top: Path = SYSROOT) -> int:
    """Open a file of the root file system by its file handle; raises OSError."""
    packed = struct.pack("=Ii", len(handle), kind) + handle
    with open_root(top) as root:
        file: int = LIBC.open_by_handle_at(root, packed, flags | os.O_CLOEXEC)
    if file < 0:
        raise OSError(ctypes.get_errno(), "open_by_handle_at")
    return file


def open_deleted(identity: str, flags: int, top: Path) -> int:
    """Open a deleted file by the result of `identify`, on the mount `top`; raises OSError."""
    handle, end_s = bytes.fromhex(identity.partition(":")[2]), time.monotonic() + FREES_S
    while True:
        try:
            return open_handle(kernel_number(uapi.GFS2_UNLINKED_FH), handle, flags, top)
        except OSError as error:
            # GFS2 says ESTALE also while a node that has closed the file tries to free it.
            if error.errno != errno.ESTALE or time.monotonic() > end_s:
                raise
        time.sleep(0.01)


def open_name(name: str) -> contextlib.AbstractContextManager[int]:
    """Return a context with a descriptor of the file with this encoded handle; raises OSError."""
    kind, words, handle = struct.unpack("=II32s", pack_name(name))
    return closing_fd(open_handle(kind, handle[: words * 4], os.O_RDONLY | os.O_NONBLOCK))


def open_below(top: int, path: str, flags: int) -> contextlib.AbstractContextManager[int]:
    """Return a context with a descriptor of a path in which absolute links stay below `top`."""
    how = struct.pack("=QQQ", flags | os.O_CLOEXEC, 0, _RESOLVE_IN_ROOT)
    while True:
        with contextlib.suppress(BlockingIOError):  # a rename has raced with ".."
            return closing_fd(syscall(_SYS_OPENAT2, top, os.fsencode(path), how, len(how)))


def _open_in_root(path: str) -> contextlib.AbstractContextManager[int]:
    with open_root() as root:
        return open_below(root, path, os.O_RDONLY | os.O_NONBLOCK)


def read_configuration(path: str) -> str:
    """Return a text file of the root file system; "" if missing or a device. Raises OSError."""
    with contextlib.suppress(FileNotFoundError), _open_in_root(path) as file:
        status = os.fstat(file)
        if status.st_size > MAX_CONFIGURATION:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        if stat.S_ISREG(status.st_mode):
            return decode_text(os.read(file, status.st_size))
    return ""


def list_configuration(directory: str) -> list[str]:
    """Return the names in a directory of the root file system; none if it is unreadable."""
    with contextlib.suppress(OSError), _open_in_root(directory) as file:
        return os.listdir(file)
    return []

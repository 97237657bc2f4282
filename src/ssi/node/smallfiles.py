# SPDX-License-Identifier: GPL-2.0-or-later
"""Files that are read or written whole, in as few system calls as that takes.

open() of Python makes four more, to find out what it has opened: a fifth of a millisecond on a
virtual node. A move reads a hundred files, and `ps` two of each process.
"""

from __future__ import annotations

import contextlib
import os

_AT_ONCE = 64 * 1024
_MODE = 0o666
_PAGE = 4096


def read_bytes(path: str | os.PathLike[str]) -> bytes:
    """Return what is in a file; raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        data = os.read(fd, _AT_ONCE)
        # Files of /proc come in pieces, and do not know how long they are.
        while more := os.read(fd, _AT_ONCE):
            data += more
        return data
    finally:
        os.close(fd)


def read_record(path: str | os.PathLike[str]) -> str:
    """Return a file of /proc that the kernel writes in one piece, as all of one process.

    Raises OSError. Of others a read returns a part.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(fd, _AT_ONCE).decode(errors="replace")
    finally:
        os.close(fd)


def read_text(path: str | os.PathLike[str]) -> str:
    """Return the text in a file; what is no UTF-8 is replaced. Raises OSError."""
    return read_bytes(path).decode(errors="replace")


def write_bytes(path: str | os.PathLike[str], data: bytes, flags: int = os.O_TRUNC) -> None:
    """Have a file hold that and nothing else; O_EXCL as flag: a new one. Raises OSError."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | flags, _MODE)
    try:
        with memoryview(data) as view:
            written = 0
            while written < len(view):
                written += os.write(fd, view[written:])
    finally:
        os.close(fd)


def read_line(path: str | os.PathLike[str]) -> str:
    """Return what `keep_line` has kept; raises OSError."""
    return read_text(path).partition("\n")[0]


def keep_line(path: str | os.PathLike[str], line: bytes) -> None:
    """Have a file begin with this line, whatever else is in it; raises OSError.

    A writer that is killed has kept this one or the one before: the kernel copies a page in one go.
    """
    if len(line) > _PAGE:
        replace_file(path, line)
    else:
        write_bytes(path, line, flags=0)


def forget_file(path: str) -> None:
    """Remove a file, if it is there; raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)  # noqa: PTH108 - a Path would take as long as the call


def replace_file(path: str | os.PathLike[str], data: bytes) -> None:
    """Replace what a file holds; a reader gets the old text or the new one whole.

    Raises OSError.
    """
    fresh = f"{os.fspath(path)}.partial"
    write_bytes(fresh, data)
    os.rename(fresh, path)  # noqa: PTH104 - a Path would take as long as the call

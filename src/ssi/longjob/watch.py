# SPDX-License-Identifier: GPL-2.0-or-later
"""The kernel's reports of changes to files (change-watch.patch). The methods raise OSError.

The kernel suspends a descendant of this process before each change until the change is approved.
It reports the changes of all other processes afterwards, through inotify.
"""

from __future__ import annotations

import contextlib
import ctypes
import enum
import errno
import fcntl
import os
import struct
from collections.abc import Iterator, Sequence

from ssi.common import uapi
from ssi.common.wire import Value

END = uapi.CHANGE_END
"""The end of a range that includes the rest of the file."""
APPEND = uapi.CHANGE_APPEND
"""The start of a range that lies beyond the file's end."""

_EVENT = struct.Struct("=iIII")
_BUFFER = 2**16
_MODIFIED_MOVED_CREATED_DELETED = 0x3C2
_MODIFIED, _OVERFLOW = 0x2, 0x4000
_FLOOD = 1000
"""An overflow after fewer events usually means that a node was lost with its last events."""

LOST = ""
"""Takes the place of a path if some changes may be unreported."""


class Kind(enum.IntEnum):
    """The kinds of change."""

    HIDDEN = uapi.CHANGE_HIDDEN
    """A more privileged process changes some file."""
    CREATE = uapi.CHANGE_CREATE
    UNLINK = uapi.CHANGE_UNLINK
    RMDIR = uapi.CHANGE_RMDIR
    RENAME = uapi.CHANGE_RENAME
    WRITE = uapi.CHANGE_WRITE
    TRUNCATE = uapi.CHANGE_TRUNCATE
    ATTRIBUTES = uapi.CHANGE_ATTRIBUTES


class Change(Value):
    """A system call that is about to change a file. The call may still fail."""

    kind: Kind
    paths: Sequence[str] = ()
    inodes: Sequence[int] = ()
    """Of each file; of its directory if the call adds or removes the name."""
    flags: int = 0
    """Of open(2) or renameat2(2)."""
    start: int = 0
    end: int = 0
    id: int = 0


class Watch:
    """The connection to the kernel's change reports.

    The kernel kills this process's descendants when the process exits.
    """

    def __init__(self, inotify: int, changes: int) -> None:
        self.fds = changes, inotify
        self._inotify, self._changes = inotify, changes
        self._libc = ctypes.CDLL(None)
        self._directories: dict[int, set[str]] = {}
        """By watch descriptor, all the names that a directory has had."""

    @classmethod
    def open(cls) -> Watch | None:
        """Return None if the kernel lacks the patch."""
        inotify = ctypes.CDLL(None, use_errno=True).inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            if inotify < 0:
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), "inotify")
            return cls(inotify, fcntl.ioctl(inotify, uapi.WATCH_CHANGES))
        except OSError as error:
            if error.errno in {errno.ENOSYS, errno.ENOTTY}:
                return None
            raise

    def read_change(self) -> Change | None:
        """Return the oldest change that waits for approval."""
        try:
            data = os.read(self._changes, _BUFFER)
        except BlockingIOError:
            return None
        number, kind, flags, start, end, *inodes = uapi.change_question.unpack_from(data)
        paths = os.fsdecode(data[uapi.change_question.size :]).split("\0")[:-1]
        return Change(Kind(kind), paths, inodes, flags, start, end, number)

    def approve(self, change: Change, covered: range) -> None:
        """Let a change happen. The kernel no longer reports writes to `covered` of that file."""
        os.write(self._changes, uapi.change_answer.pack(change.id, covered.start, covered.stop))

    def reset(self) -> None:
        """Have the kernel report all writes again."""
        os.write(self._changes, uapi.change_answer.pack(0, 0, 0))

    def watch_changes(self, path: str) -> bool:
        """Watch other processes' changes in a directory, or to a file.

        Returns False if no watch is free, or `path` is not readable.
        """
        name, mask = os.fsencode(path), _MODIFIED_MOVED_CREATED_DELETED
        number: int = self._libc.inotify_add_watch(self._inotify, name, mask)
        if number >= 0:
            self._directories.setdefault(number, set()).add(path)
        return number >= 0

    def keep_directories(self, paths: set[str]) -> None:
        """Stop watching all other directories."""
        for number, names in list(self._directories.items()):
            names.intersection_update(paths)
            if not names:
                self._libc.inotify_rm_watch(self._inotify, number)
                del self._directories[number]

    def _read_events(self) -> Iterator[tuple[int, int, str]]:
        with contextlib.suppress(BlockingIOError):
            while data := os.read(self._inotify, _BUFFER):
                offset = 0
                while offset < len(data):
                    number, mask, _, length = _EVENT.unpack_from(data, offset)
                    offset += _EVENT.size + length
                    yield number, mask, os.fsdecode(data[offset - length : offset].rstrip(b"\0"))

    def read_foreign(self) -> Iterator[str]:
        """Yield the paths that other processes have changed, or LOST."""
        for count, (number, mask, name) in enumerate(self._read_events()):
            if mask & _OVERFLOW and count >= _FLOOD:
                raise OSError(
                    "other processes have changed too many files in the job's directories"
                )
            if mask & _OVERFLOW:
                yield LOST
            for path in self._directories.get(number, ()):
                if name:
                    yield f"{path.rstrip('/')}/{name}"
                elif mask & _MODIFIED:
                    yield path

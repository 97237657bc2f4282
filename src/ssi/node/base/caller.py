# SPDX-License-Identifier: GPL-2.0-or-later
"""The caller of a system call: the credentials that the kernel would check."""

from __future__ import annotations

import contextlib
import contextvars
import errno
import os
import resource
import struct
from collections.abc import Callable, Iterator, Mapping
from typing import Annotated

from ssi.common.wire import Record
from ssi.node.base.processes import read_status
from ssi.node.base.smallfiles import read_record

MAX_UID = 2**32 - 1
MAX_PID = 2**22
Pid = Annotated[int, range(1, MAX_PID + 1)]
PidOrZero = Annotated[int, range(MAX_PID + 1)]
Uid = Annotated[int, range(MAX_UID + 1)]
MAX_ADDRESS = 2**62
MAX_PACKED = 4096
"""The most groups in a packed caller."""

_LIMIT_NAME = 26
"""Characters of a line of /proc/PID/limits."""

_PACKED = struct.Struct("=4I")

judged: contextvars.ContextVar[tuple[int, Callable[[], bool]]] = contextvars.ContextVar(
    "judged", default=(0, lambda: True)
)
"""The thread whose system call ssid judges, and a function that tells whether the thread waits.

A killed thread's ID may pass to a thread with other rights and memory. So each read from the
thread calls the function after opening the file (seccomp_unotify(2)).
"""


class Caller(Record):
    """Real, effective and saved IDs, and the PID that a signal's receiver sees as the sender."""

    pid: Pid
    uids: tuple[Uid, Uid, Uid]
    gids: tuple[Uid, Uid, Uid]
    groups: tuple[Uid, ...]

    def pack(self) -> bytes:
        """Return the caller as struct frame_caller of native/porter/frame.h."""
        groups = self.groups[:MAX_PACKED]
        head = _PACKED.pack(self.pid, self.uids[1], self.gids[1], len(groups))
        return head + struct.pack(f"={len(groups)}I", *groups)


def read_caller(thread: int) -> Caller:
    """Return a local thread's credentials; raises ProcessLookupError if the thread is gone."""
    status = read_status(thread)
    _check_waits(thread)
    return parse_caller(status)


def parse_caller(fields: Mapping[str, list[str]]) -> Caller:
    """Return the credentials in these fields of /proc/PID/status."""
    uids, gids = ([int(word) for word in fields[key][:3]] for key in ("Uid", "Gid"))
    return Caller(
        int(fields["Tgid"][0]),
        (uids[0], uids[1], uids[2]),
        (gids[0], gids[1], gids[2]),
        tuple(int(word) for word in fields["Groups"]),
    )


def read_limits(pid: int) -> list[int]:
    """Return the soft and the hard limit of each resource by its number; raises OSError."""
    # Skip the names, which contain blanks. A system call for each limit takes four times as long.
    lines = read_record(f"/proc/{pid}/limits").splitlines()[1:]
    words = [word for line in lines for word in line[_LIMIT_NAME:].split()[:2]]
    return [resource.RLIM_INFINITY if word == "unlimited" else int(word) for word in words]


def _check_waits(thread: int) -> None:
    caller, waits = judged.get()
    if thread == caller and not waits():
        raise ProcessLookupError(thread)


def read_memory(thread: int, address: int, size: int) -> bytes:
    """Return `size` bytes at `address` of a thread; raises OSError (EFAULT) where none are."""
    with _memory(thread, address, os.O_RDONLY) as fd:
        data = os.pread(fd, size, address)
    if len(data) < size:
        raise OSError(errno.EFAULT, "the address is not mapped")
    return data


def write_memory(thread: int, address: int, data: bytes) -> None:
    """Write `data` at `address` of a thread; raises OSError (EFAULT) for unmapped memory."""
    with _memory(thread, address, os.O_RDWR) as fd:
        if os.pwrite(fd, data, address) < len(data):
            raise OSError(errno.EFAULT, "the address is not mapped")


@contextlib.contextmanager
def _memory(thread: int, address: int, flags: int) -> Iterator[int]:
    """Yield a descriptor of a thread's memory, in which `address` may be an offset."""
    if address > MAX_ADDRESS:
        raise OSError(errno.EFAULT, "no address")
    fd = os.open(f"/proc/{thread}/mem", flags | os.O_CLOEXEC)
    try:
        _check_waits(thread)
        yield fd
    except ProcessLookupError:
        raise
    except OSError as error:
        # The file itself says EIO.
        raise OSError(errno.EFAULT, "the address is not mapped") from error
    finally:
        os.close(fd)

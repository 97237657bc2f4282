# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads the credentials, limits and memory of the thread that made a system call."""

from __future__ import annotations

import contextlib
import contextvars
import dataclasses
import errno
import functools
import os
import resource
import struct
from collections.abc import Callable, Iterator, Mapping
from typing import Annotated

from ssi.common.wire import Record
from ssi.node.base.capabilities import (
    ALL_CAPABILITIES,
    NO_CAPABILITIES,
    Capabilities,
    Capability,
    parse_capabilities,
    read_own_capabilities,
)
from ssi.node.base.processes import read_status
from ssi.node.base.smallfiles import read_record

MAX_UID = 2**32 - 1
MAX_PID = 2**22
Pid = Annotated[int, range(1, MAX_PID + 1)]
PidOrZero = Annotated[int, range(MAX_PID + 1)]
Uid = Annotated[int, range(MAX_UID + 1)]
MAX_ADDRESS = 2**62
MAX_PACKED = 4096
"""The maximum number of groups in a packed caller."""

_LIMIT_NAME = 26
"""The width of the name column in /proc/PID/limits."""

_PACKED = struct.Struct("=6IQ")

judged: contextvars.ContextVar[tuple[int, Callable[[], bool]]] = contextvars.ContextVar(
    "judged", default=(0, lambda: True)
)
"""The thread whose system call ssid is handling, and a function that tells if it still waits.

A killed thread's ID may pass to a thread with other rights and memory. So each read from the thread
calls the function after opening the file (seccomp_unotify(2)).
"""


class Caller(Record):
    """A thread's credentials, and the PID that a signal's receiver sees as the sender."""

    pid: Pid
    uids: tuple[Uid, Uid, Uid]
    gids: tuple[Uid, Uid, Uid]
    """Real, effective and saved IDs."""
    groups: tuple[Uid, ...]
    capabilities: Capabilities = NO_CAPABILITIES
    """The capabilities that apply in the initial user namespace."""
    fs_ids: tuple[Uid, Uid] | None = None
    """The file system user and group IDs, if they differ from the effective IDs."""
    no_new_privileges: bool = False
    has_user_namespace: bool = False

    def has(self, capability: Capability) -> bool:
        """Return whether the caller has an effective capability."""
        return bool(self.capabilities.effective >> capability & 1)

    @property
    def file_ids(self) -> tuple[int, int]:
        """The user and group IDs that count for access to files."""
        return self.fs_ids or (self.uids[1], self.gids[1])

    @property
    def changed_capabilities(self) -> Capabilities | None:
        """The capabilities; None if they are those that a login of this user gets."""
        own = read_own_capabilities()
        usual = dataclasses.replace(own, effective=0, permitted=0) if self.uids[1] else own
        return None if self.capabilities == usual else self.capabilities

    def pack(self) -> bytes:
        """Return the caller as struct frame_caller of native/ioproxy/frame.h."""
        groups = self.groups[:MAX_PACKED]
        ids = self.uids[1], self.gids[1], len(groups), *self.file_ids
        head = _PACKED.pack(self.pid, *ids, self.capabilities.effective)
        return head + struct.pack(f"={len(groups)}I", *groups)


ROOT = Caller(1, (0, 0, 0), (0, 0, 0), (), Capabilities(ALL_CAPABILITIES, ALL_CAPABILITIES))
"""The credentials for ssid's own requests."""


def read_caller(thread: int) -> Caller:
    """Return a local thread's credentials; raises ProcessLookupError if the thread is gone."""
    status = read_status(thread)
    # In this order: a thread can enter a user namespace, but never leave it.
    has_user_namespace = _read_user_namespace(thread) != _read_own_user_namespace()
    _check_waits(thread)
    return parse_caller(status, has_user_namespace=has_user_namespace)


def _read_user_namespace(thread: int) -> str:
    try:
        return os.readlink(f"/proc/{thread}/ns/user")
    except OSError as error:
        raise ProcessLookupError(thread) from error


@functools.cache
def _read_own_user_namespace() -> str:
    return _read_user_namespace(os.getpid())


def parse_caller(status: Mapping[str, list[str]], *, has_user_namespace: bool) -> Caller:
    """Return the credentials in /proc/PID/status."""
    uids, gids = ([int(word) for word in status[key]] for key in ("Uid", "Gid"))
    fs_ids = uids[3], gids[3]
    return Caller(
        int(status["Tgid"][0]),
        (uids[0], uids[1], uids[2]),
        (gids[0], gids[1], gids[2]),
        tuple(int(word) for word in status["Groups"]),
        NO_CAPABILITIES if has_user_namespace else parse_capabilities(status),
        None if fs_ids == (uids[1], gids[1]) else fs_ids,
        status["NoNewPrivs"] == ["1"],
        has_user_namespace,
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
    """Return `size` bytes at `address` of a thread; raises OSError (EFAULT) if unmapped."""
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
        # The file reports an unmapped address as EIO.
        raise OSError(errno.EFAULT, "the address is not mapped") from error
    finally:
        os.close(fd)

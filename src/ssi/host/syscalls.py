# SPDX-License-Identifier: GPL-2.0-or-later
"""System calls that the module `os` lacks in a Python for old C libraries, such as conda's."""

from __future__ import annotations

import ctypes
import errno
import os

SYS_MEMFD_CREATE, SYS_PIDFD_OPEN = 319, 434
"""The numbers of x86_64."""

MFD_CLOEXEC = 1

_libc = ctypes.CDLL(None, use_errno=True)


def _call(number: int, *arguments: int | bytes) -> int:
    result: int = _libc.syscall(number, *arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory."""
    return _call(SYS_MEMFD_CREATE, os.fsencode(name), MFD_CLOEXEC)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process `pid` ends."""
    if not 0 < pid < 1 << 31:  # ctypes would cut the number
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    return _call(SYS_PIDFD_OPEN, pid, 0)

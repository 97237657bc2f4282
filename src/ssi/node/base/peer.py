# SPDX-License-Identifier: GPL-2.0-or-later
"""The process at the other end of a Unix socket, according to the kernel."""

from __future__ import annotations

import ctypes
import os
import socket
import struct

from ssi.common.wire import Record
from ssi.node.base.caller import PidOrZero, Uid
from ssi.node.base.libc import LIBC

SO_PEERGROUPS = 59
"""From the kernel's asm-generic/socket.h; Python's socket module lacks the constant."""

NGROUPS_MAX = 65536

_CREDENTIALS = struct.Struct("=iII")
_GROUP = struct.Struct("=I")
_FEW = 64


class Peer(Record):
    """A process, and its credentials at the time of connect()."""

    pid: PidOrZero
    uid: Uid
    gid: Uid
    groups: tuple[Uid, ...]


def read_peer(connection: socket.socket) -> Peer:
    """Return the process that has connected."""
    data = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid, uid, gid = _CREDENTIALS.unpack(data)
    return Peer(pid, uid, gid, _read_groups(connection))


def _read_groups(connection: socket.socket) -> tuple[int, ...]:
    for capacity in (_FEW, NGROUPS_MAX):
        # The C library itself: Python's getsockopt takes no more than 1024 bytes.
        groups = ctypes.create_string_buffer(capacity * _GROUP.size)
        size = ctypes.c_uint32(len(groups))
        failed = LIBC.getsockopt(
            connection.fileno(), socket.SOL_SOCKET, SO_PEERGROUPS, groups, ctypes.byref(size)
        )
        if not failed:
            return tuple(group for (group,) in _GROUP.iter_unpack(groups.raw[: size.value]))
    number = ctypes.get_errno()
    raise OSError(number, os.strerror(number))

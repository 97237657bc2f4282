# SPDX-License-Identifier: GPL-2.0-or-later
"""Receives a descriptor from a Unix socket, so that no program that ssid starts inherits it."""

from __future__ import annotations

import array
import socket


def receive_packet(source: socket.socket, size: int) -> tuple[bytes, list[int]]:
    """Return a packet, and its descriptor if it has one; raises OSError.

    `socket.recv_fds` ignores its flags, and so cannot set close-on-exec.
    """
    fds = array.array("i")
    data, parts, _, _ = source.recvmsg(size, socket.CMSG_LEN(fds.itemsize), socket.MSG_CMSG_CLOEXEC)
    for level, kind, part in parts:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            fds.frombytes(part)
    return data, list(fds)
